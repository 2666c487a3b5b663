package peer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"example.com/readcommitted/bench/internal/job"
	"example.com/readcommitted/internal/localkafka"
)

var errMissing = errors.New("missing toolchain")

// builder builds a client into dir and returns its command line.
type builder func(ctx context.Context, dir string) ([]string, error)

// Build builds the peers into dir, from the sources in the working directory. It
// skips peers whose toolchain is missing, and returns their names with the reason.
func Build(ctx context.Context, peers []*Peer, dir string) (built []*Peer, skipped []string, err error) {
	for _, p := range peers {
		switch err := p.prepare(ctx, dir); {
		case errors.Is(err, errMissing), errors.Is(err, localkafka.ErrNotInstalled):
			skipped = append(skipped, fmt.Sprintf("%s: %v", p.Name, err))
		case err != nil:
			return nil, nil, fmt.Errorf("build %s: %w", p.Name, err)
		default:
			built = append(built, p)
		}
	}
	return built, skipped, nil
}

func (p *Peer) prepare(ctx context.Context, dir string) (err error) {
	for _, program := range p.needs {
		if _, err := exec.LookPath(program); err != nil {
			return fmt.Errorf("%w: %s is not on the PATH", errMissing, program)
		}
	}
	p.command, err = p.build(ctx, dir)
	return err
}

func goProgram(module, pkg string, args ...string) builder {
	return func(ctx context.Context, dir string) ([]string, error) {
		program := filepath.Join(dir, filepath.Base(pkg))
		_, err := output(ctx, "go", "-C", module, "build", "-tags=confluent", "-o", program, pkg)
		return append([]string{program}, args...), err
	}
}

func confluentProgram(ctx context.Context, dir string) ([]string, error) {
	if _, err := librdkafkaFlags(ctx); err != nil {
		return nil, err
	}
	return goProgram(".", "./clients/confluent")(ctx, dir)
}

// librdkafkaFlags returns the compiler flags for the librdkafka that comes with
// confluent-kafka-go. The system's may be too old for fetch.queue.backoff.ms.
func librdkafkaFlags(ctx context.Context) ([]string, error) {
	text, err := output(ctx, "go", "list", "-f", "-I{{.Dir}}/librdkafka_vendor{{range .CgoLDFLAGS}}\n{{.}}{{end}}",
		"github.com/confluentinc/confluent-kafka-go/v2/kafka")
	if err != nil {
		return nil, err
	}
	if cgo, _ := output(ctx, "go", "env", "CGO_ENABLED"); cgo != "1" {
		return nil, fmt.Errorf("%w: cgo is disabled", errMissing)
	}
	return strings.Split(text, "\n"), nil
}

func cProgram(ctx context.Context, dir string) ([]string, error) {
	flags, err := librdkafkaFlags(ctx)
	if err != nil {
		return nil, err
	}
	program := filepath.Join(dir, "librdkafka")
	_, err = output(ctx, "cc", append([]string{"-O2", "-o", program, "clients/c/consume.c"}, flags...)...)
	return append([]string{program}, job.Librdkafka()...), err
}

func javaProgram(ctx context.Context, dir string) ([]string, error) {
	java, jars, err := localkafka.Java(ctx, localkafka.DefaultVersion)
	if err != nil {
		return nil, err
	}
	_, err = output(ctx, "javac", "--release", "17", "-proc:none", "-cp", jars, "-d", dir, "clients/java/Consume.java")
	classPath := dir + string(os.PathListSeparator) + jars
	return []string{java, "-Xmx512m", "-XX:+UseParallelGC", "-Djava.io.tmpdir=" + dir, "-cp", classPath, "Consume"}, err
}

// ParallelConsumer builds clients/parallel into dir, and returns its command line. Maven
// copies the jars there from its cache.
func ParallelConsumer(ctx context.Context, dir string) ([]string, error) {
	jars := filepath.Join(dir, "jars")
	if log, err := exec.CommandContext(ctx, "mvn", "-q", "-B", "-f", "clients/parallel/pom.xml", "dependency:copy-dependencies", "-DoutputDirectory="+jars).CombinedOutput(); err != nil {
		return nil, fmt.Errorf("mvn: %w: %s", err, log)
	}
	classPath := dir + string(os.PathListSeparator) + filepath.Join(jars, "*")
	_, err := output(ctx, "javac", "--release", "17", "-proc:none", "-cp", classPath, "-d", dir, "clients/parallel/Parallel.java")
	return []string{"java", "-Xmx512m", "-XX:+UseParallelGC", "-Djava.io.tmpdir=" + dir, "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp", classPath, "Parallel"}, err
}

// kcatProgram sets the properties that the installed kcat supports.
func kcatProgram(args ...string) builder {
	return func(ctx context.Context, _ string) ([]string, error) {
		supported, err := output(ctx, "kcat", "-X", "list")
		command := append([]string{"kcat", "-C"}, args...)
		for _, property := range job.Librdkafka() {
			if key, _, _ := strings.Cut(property, "="); strings.Contains(supported, key) {
				command = append(command, "-X", property)
			}
		}
		return command, err
	}
}

func output(ctx context.Context, program string, args ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stderr = &stderr
	text, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", program, err, &stderr)
	}
	return strings.TrimSpace(string(text)), nil
}
