package localkafka

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// Tool runs a Java class from Kafka's jars, such as
// "org.apache.kafka.tools.consumer.ConsoleConsumer", and returns its standard
// output. On a non-zero exit, the error includes the end of standard error. The
// tool is killed when ctx is done.
func (c *Cluster) Tool(ctx context.Context, class string, args ...string) (string, error) {
	var stdout bytes.Buffer
	err := c.RunTool(ctx, nil, &stdout, class, args...)
	return stdout.String(), err
}

// RunTool is like [Cluster.Tool] but streams stdin, which may be nil, and stdout.
func (c *Cluster) RunTool(ctx context.Context, stdin io.Reader, stdout io.Writer, class string, args ...string) error {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, c.java, append(append(c.fastStartArgs(), "-Xmx256m", class), args...)...)
	cmd.Dir = c.dir
	cmd.Stdin = stdin
	cmd.Stdout = stdout
	cmd.Stderr = &stderr
	proc, err := c.supervisor.start(cmd)
	if err == nil {
		<-proc.done()
		err = proc.err
	}
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return fmt.Errorf("localkafka: %s: %w", class, ctx.Err())
	}
	return fmt.Errorf("localkafka: %s: %w: %s", class, err, lastLines(stderr.Bytes(), 10))
}

// Java returns the java executable and a class path with the jars of a Kafka
// version, which it downloads if necessary. If Java or Maven is missing, the
// error wraps [ErrNotInstalled].
func Java(ctx context.Context, version string) (java, classPath string, err error) {
	config := Config{Version: version}.withDefaults()
	if err := config.validate(); err != nil {
		return "", "", err
	}
	if java, err = findJava(); err != nil {
		return "", "", err
	}
	jars, err := fetchJars(ctx, config.Version, config.Log)
	if err != nil {
		return "", "", err
	}
	return java, filepath.Join(jars, "*"), nil
}

// brokerArgs returns a broker's JVM arguments.
func (c *Cluster) brokerArgs() []string {
	if c.config.ProductionLike {
		return append(c.javaArgs(), "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-Xms1g", "-Xmx1g")
	}
	args := append(c.fastStartArgs(), "-Xms128m", "-Xmx384m")
	if c.dumpFile != "" {
		args = append(args, "-XX:ArchiveClassesAtExit="+c.dumpFile)
	}
	return args
}

// fastStartArgs returns JVM arguments that favour startup time over peak speed.
func (c *Cluster) fastStartArgs() []string {
	return append(c.javaArgs(), "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData",
		"-XX:MetaspaceSize=128m") // or loading classes causes full collections
}

// javaArgs returns the JVM arguments common to brokers and tools.
func (c *Cluster) javaArgs() []string {
	classPath := filepath.Join(c.jars, "*")
	if c.config.TieredStorage { // a class archive's path must be a prefix of this one
		classPath += string(os.PathListSeparator) + c.path(pluginDir)
	}
	if c.config.CleanerRace { // it must precede the jars, although no class archive matches then
		classPath = c.path(pausesDir) + string(os.PathListSeparator) + classPath
	}
	args := []string{
		"-cp", classPath,
		"-Djava.io.tmpdir=" + c.dir, // so that lz4's unpacked native library is removed even after a kill
		"-Dlog4j2.configurationFile=" + filepath.Join(c.jars, "log4j2.properties"),
		"-Dlog4j.configuration=file:" + filepath.Join(c.jars, "log4j.properties"),
	}
	if c.archive != "" {
		// The JVM ignores an archive that does not match, and would warn on a tool's stdout.
		args = append(args, "-XX:SharedArchiveFile="+c.archive, "-Xlog:cds*=off")
	}
	return args
}

// findJava returns the java executable from JAVA_HOME, or else from the PATH.
func findJava() (string, error) {
	if home := os.Getenv("JAVA_HOME"); home != "" {
		java := filepath.Join(home, "bin", "java")
		if _, err := os.Stat(java); err == nil {
			return java, nil
		}
	}
	java, err := exec.LookPath("java")
	if err != nil {
		return "", fmt.Errorf("localkafka: java is %w: install Java 17 or later (Debian: apt-get install default-jre-headless) or set JAVA_HOME", ErrNotInstalled)
	}
	return java, nil
}

// tail returns up to the last n lines of a file, or a description of the read
// error.
func tail(path string, n int) string {
	b, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		return "(no log)"
	}
	if err != nil {
		return "(" + err.Error() + ")"
	}
	return lastLines(b, n)
}

func lastLines(b []byte, n int) string {
	lines := strings.Split(strings.TrimSpace(string(b)), "\n")
	return strings.Join(lines[max(0, len(lines)-n):], "\n")
}

// DumpLogSegments returns the class name of that tool before Kafka 4.0 or in
// [DefaultVersion].
func DumpLogSegments(version string) string {
	if majorVersion(version) < 4 {
		return "kafka.tools.DumpLogSegments"
	}
	return "org.apache.kafka.tools.DumpLogSegments"
}
