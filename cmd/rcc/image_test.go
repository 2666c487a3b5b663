package main

import (
	"encoding/json"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var buildImage = flag.Bool("image", false, "build and run the Dockerfile; needs buildah and root")

// localGoImage stands in for the golang image, so that the test needs no registry. The
// toolchain and its caches are mounted.
const localGoImage = `FROM scratch
COPY ca-certificates.crt /etc/ssl/certs/
ENV GOCACHE=/cache GOPATH=/go GOPROXY=off GOTMPDIR=/ GOFLAGS=-buildvcs=false
`

// outputOf runs a program that must succeed.
func outputOf(t *testing.T, program string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Stderr = t.Output()
	output, err := cmd.Output()
	require.NoError(t, err, "%s: %s", cmd, output)
	return strings.TrimSpace(string(output))
}

func TestImageRunsWithoutRootOrLibraries(t *testing.T) {
	if !*buildImage {
		t.Skip("run with -image")
	}
	t.Setenv("BUILDAH_ISOLATION", "chroot")
	storage := []string{"--storage-driver", "vfs", "--root", t.TempDir(), "--runroot", t.TempDir()}
	buildah := func(args ...string) string { return outputOf(t, "buildah", append(storage, args...)...) }

	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "Dockerfile"), []byte(localGoImage), 0o600))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "ca-certificates.crt"), nil, 0o600))
	buildah("bud", "-t", "localhost/go", dir)
	build := []string{"bud", "--pull-never", "--build-arg", "GO_IMAGE=localhost/go", "-f", "Dockerfile", "-t", "localhost/rcc"}
	for name, target := range map[string]string{"GOROOT": "/usr/local/go:ro", "GOCACHE": "/cache", "GOMODCACHE": "/go/pkg/mod:ro"} {
		build = append(build, "-v", outputOf(t, "go", "env", name)+":"+target)
	}
	buildah(append(build, "../..")...)

	var image struct {
		OCIv1 struct {
			Config struct {
				User            string
				Entrypoint, Cmd []string
			}
		}
	}
	require.NoError(t, json.Unmarshal([]byte(buildah("inspect", "--type", "image", "localhost/rcc")), &image))
	config := image.OCIv1.Config
	require.Equal(t, "65532:65532", config.User)
	container := buildah("from", "--pull-never", "localhost/rcc")
	require.FileExists(t, filepath.Join(buildah("mount", container), "THIRD_PARTY_LICENSES"))
	rcc := func(args ...string) string {
		return buildah(slices.Concat([]string{"run", container, "--"}, config.Entrypoint, args)...)
	}
	require.Contains(t, rcc(append(config.Cmd, "--help")...), "/-/ready")
	require.Contains(t, rcc("lag", "-g", "g", "-b", ordersBroker(t).Addrs()[0]), "group g: 6 readable")
}
