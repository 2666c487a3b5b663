package installtest

import (
	"debug/buildinfo"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestArchiveHasTheLicenceOfEachLinkedModule(t *testing.T) {
	dir := t.TempDir()
	s := shell{env: []string{"PLATFORMS=linux/amd64"}}
	s.run(t, root, ".ci/archives", "v0.0.0-test", dir)
	s.run(t, dir, "tar", "-xzf", "rcc_v0.0.0-test_linux_amd64.tar.gz", "--strip-components=1")

	info, err := buildinfo.ReadFile(filepath.Join(dir, "rcc"))
	require.NoError(t, err)
	require.NotEmpty(t, info.Deps)
	titles := s.run(t, dir, "grep", "^==== ", "THIRD_PARTY_LICENSES")
	for _, module := range info.Deps {
		if module.Path != library {
			assert.Contains(t, titles, "==== "+module.Path+" "+module.Version+": ")
		}
	}
	require.Contains(t, titles, ": NOTICE")
	require.FileExists(t, filepath.Join(dir, "LICENSE"))
}
