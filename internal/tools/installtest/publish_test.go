package installtest

import (
	"fmt"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const openChangelog = "# Changelog\n\n## Unreleased\n\n- A change.\n"

// newPath has capitals, dots, a dash and the present path's last element, and sorts after github.com.
var newPath = "vcs.example.org/An-Owner/" + path.Base(library) + ".go"

// clone is a copy of the repository, on the branch "rehearsal".
type clone struct {
	t   *testing.T
	dir string
}

// newClone includes uncommitted changes. It has no tags, and its changelog has no release.
func newClone(t *testing.T) clone {
	t.Helper()
	source, err := filepath.Abs(root)
	require.NoError(t, err)
	c := clone{t, t.TempDir()}
	c.run("git", "clone", "--shared", "--no-tags", "--no-checkout",
		"-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false", "-c", "gc.auto=0", source, ".")
	c.run("git", "read-tree", "HEAD")
	c.run("git", "--work-tree="+source, "add", "--all")
	c.run("git", "checkout-index", "--all")
	c.run("git", "checkout", "-B", "rehearsal")
	c.commit("CHANGELOG.md", openChangelog)
	return c
}

func (c clone) run(name string, args ...string) string {
	c.t.Helper()
	return shell{}.run(c.t, c.dir, name, args...)
}

func (c clone) read(name string) string {
	c.t.Helper()
	return string(readFile(c.t, c.dir, name))
}

func (c clone) commit(name, text string) {
	c.t.Helper()
	writeFile(c.t, c.dir, name, text)
	c.run("git", "add", "--all")
	c.run("git", "commit", "--allow-empty", "-m", "Write "+name)
}

// stubInstallation makes the release's installation test exit at once, because it would compile everything.
func (c clone) stubInstallation(status int) {
	c.t.Helper()
	c.commit("internal/tools/installtest/stub_test.go",
		fmt.Sprintf("package installtest\nimport (\"os\"; \"testing\")\nfunc TestMain(*testing.M) { os.Exit(%d) }\n", status))
}

// stubNewest does the same for the release's check of the newest dependencies, whose result also changes without a commit.
func (c clone) stubNewest(status int) {
	c.t.Helper()
	c.commit(".ci/newest", fmt.Sprintf("#!/bin/sh\nexit %d\n", status))
}

// state describes the clone's changed files, references and checkouts.
func (c clone) state() string {
	c.t.Helper()
	return c.run("git", "status", "--porcelain") + c.run("git", "show-ref", "--head") + c.run("git", "worktree", "list")
}

// requireRefusal runs a command that must fail with the message, and change nothing.
func (c clone) requireRefusal(message, name string, args ...string) {
	c.t.Helper()
	before := c.state()
	output, err := shell{}.command(c.t, c.dir, name, args...).CombinedOutput()
	require.Error(c.t, err, "%s %q\n%s", name, args, output)
	require.Contains(c.t, string(output), message, "%s %q", name, args)
	require.Equal(c.t, before, c.state(), "%s %q", name, args)
}

func TestRenameChangesThePathAndTheManual(t *testing.T) {
	c := newClone(t)
	c.commit("CHANGELOG.md", openChangelog+"<!-- once renamed: - Import `"+library+"`. -->\n")
	c.run("git", "branch", "start")
	c.run(".ci/rename", newPath)
	require.Equal(t, openChangelog+"- Import `"+newPath+"`.\n", c.read("CHANGELOG.md"))
	require.Empty(t, c.run("git", "status", "--porcelain"))
	require.Empty(t, c.run("gofmt", "-l", "."))
	left, _ := shell{}.command(t, c.dir, "git", "grep", "-F", "-e", library+"/", "-e", library+" ", "-e", library+`"`).CombinedOutput()
	require.Empty(t, string(left))

	readme := c.read("README.md") // without a tag, only a clone works
	require.Contains(t, readme, "\ngo install ./cmd/rcc ")
	require.Contains(t, readme, "\ngo mod edit -replace "+newPath+"=/path/to/clone\n")
	left, _ = shell{}.command(t, c.dir, "git", "grep", "-E", `@latest|go get `+newPath+`|<!-- \w+ renamed`, "--", "README.md", "docs/*.md").CombinedOutput()
	require.Empty(t, string(left))

	renamed := c.state()
	require.Contains(t, c.run(".ci/rename", newPath), "already")
	require.Equal(t, renamed, c.state())

	c.run(".ci/rename", library)
	require.Empty(t, c.run("git", "diff", "start", "--", ":!*.md"), "only the path changed")
}

func TestRenameRefusesBadInput(t *testing.T) {
	c := newClone(t)
	c.requireRefusal("usage", ".ci/rename")
	c.requireRefusal("usage", ".ci/rename", "--help")
	for _, bad := range []string{
		"", "name", "Example.org/a", "https://example.org/a", "example.org/a/", "example.org//a", "example.org/a b",
		"example.org/../a", "example.org/a.", "example.org/a@v1", "example.org/a.git", "example.org/a/v2", "gopkg.in/a.v1",
		"example.org/internal/a", "example.org/aux", "github.com/owner", "github.com/owner/a/b",
	} {
		c.requireRefusal("malformed module path", ".ci/rename", bad)
	}
	writeFile(t, c.dir, "notes", "")
	c.requireRefusal("uncommitted changes", ".ci/rename", newPath)
}

// rehearsesRelease leaves a test to the full tier, which runs before each release.
func rehearsesRelease(t *testing.T) {
	if os.Getenv("KAFKA_TEST") != "full" {
		t.Skip("rehearses a release: run with KAFKA_TEST=full")
	}
}

func TestReleaseTagsOnlyACheckedCommit(t *testing.T) {
	rehearsesRelease(t)
	c := newClone(t)
	c.run(".ci/rename", "example.com/placeholder")
	c.requireRefusal("run .ci/rename first", ".ci/release", "v1.7.0")
	c.run(".ci/rename", newPath)
	c.stubInstallation(1)
	c.requireRefusal("v1.7.0 cannot be installed", ".ci/release", "v1.7.0")
	c.stubInstallation(0)
	c.stubNewest(1)
	c.requireRefusal("does not work with the newest dependencies", ".ci/release", "v1.7.0")
	c.stubNewest(0)

	c.requireRefusal("usage", ".ci/release")
	for _, bad := range []string{"", "1.7.0", "v1.7", "v1.07.0", "v1.7.0-rc.01", "v1.7.0+build", "v1.7.0 "} {
		c.requireRefusal("malformed version", ".ci/release", bad)
	}
	c.requireRefusal("end in /v2", ".ci/release", "v2.0.0")
	c.requireRefusal("go.work has version", ".ci/release", "--check", "v1.7.0")
	c.run("git", "tag", "rcprom/v1.6.0")
	c.requireRefusal("rcprom/v1.6.0 already exists", ".ci/release", "v1.6.0")
	writeFile(t, c.dir, "CHANGELOG.md", "")
	c.requireRefusal("uncommitted changes", ".ci/release", "v1.7.0")
	c.run("git", "checkout", "--force", "--detach")
	c.requireRefusal("detached", ".ci/release", "v1.7.0")
	c.run("git", "checkout", "rehearsal")

	for _, version := range []string{"v1.7.0-rc.1", "v1.7.0"} {
		output := c.run(".ci/release", version)
		nested := []string{"cmd/rcc/" + version, "rckafkago/" + version, "rcpostgres/" + version, "rcprom/" + version}
		require.Contains(t, output, "origin rehearsal "+version+" &&\n")
		require.Contains(t, output, "origin "+strings.Join(nested, " ")+"\n")
		require.ElementsMatch(t, append(nested, version), strings.Fields(c.run("git", "tag", "--points-at", "HEAD")))
		require.Empty(t, c.run("git", "status", "--porcelain"))
		for _, file := range []string{"go.work", "cmd/rcc/go.mod", "rckafkago/go.mod", "rcpostgres/go.mod", "rcprom/go.mod", "examples/go.mod"} {
			require.Contains(t, c.read(file), newPath+" "+version, file)
		}
		c.requireManualNeedsNoClone()
		c.run(".ci/release", "--check", version)

		c.requireRefusal("already exists", ".ci/release", version)
		c.requireRefusal("not above", ".ci/release", "v1.7.0-beta")
		c.requireRefusal("## Unreleased", ".ci/release", "v1.10.0")
		c.commit("CHANGELOG.md", openChangelog+c.read("CHANGELOG.md"))
	}
}

func (c clone) requireManualNeedsNoClone() {
	readme := c.read("README.md")
	require.NotContains(c.t, readme, "<!--")
	require.Contains(c.t, readme, "\ngo install "+newPath+"/cmd/rcc@latest ")
	require.Contains(c.t, readme, "\ngo get "+newPath+"\n")
	for guide, module := range map[string]string{"metrics": "rcprom", "postgres": "rcpostgres", "switching": "rckafkago"} {
		require.Contains(c.t, c.read("docs/"+guide+".md"), "go get "+newPath+"/"+module+"\n")
	}
	left, _ := shell{}.command(c.t, c.dir, "git", "grep", "-E", "[ `]-replace|/path/to/clone|<!-- \\w+ released", "--", "*.md").CombinedOutput()
	require.Empty(c.t, string(left))
}

func TestReleaseNeedsThePathOfItsOrigin(t *testing.T) {
	rehearsesRelease(t)
	c := newClone(t)
	c.run(".ci/rename", "github.com/owner/name")
	for _, prefix := range []string{"https://github.com/", "git@github.com:", "ssh://git@github.com/"} {
		c.run("git", "remote", "set-url", "origin", prefix+"owner/name-2.git")
		c.requireRefusal("run .ci/rename github.com/owner/name-2\n", ".ci/release", "--check", "v1.7.0")
		c.run("git", "remote", "set-url", "origin", prefix+"Owner/name.git")
		c.requireRefusal("go.work has version", ".ci/release", "--check", "v1.7.0")
	}
	c.run("git", "remote", "remove", "origin")
	c.requireRefusal("go.work has version", ".ci/release", "--check", "v1.7.0")
}

func TestRejectedPushPublishesNothingAndCanBeUndone(t *testing.T) {
	rehearsesRelease(t)
	c := newClone(t)
	c.run(".ci/rename", newPath)
	c.stubInstallation(0)
	c.stubNewest(0)
	origin := t.TempDir()
	c.run("git", "clone", "--bare", "--shared", ".", origin)
	c.run("git", "remote", "set-url", "origin", origin)
	c.commit("merged", "")
	c.run("git", "push", "origin", "rehearsal")
	c.run("git", "reset", "--hard", "HEAD~")
	before := c.state()

	_, commands, _ := strings.Cut(c.run(".ci/release", "v1.7.0"), "run:\n")
	pushes, undo, _ := strings.Cut(commands, "If the first push is rejected, undo the release with:\n")
	c.requireRefusal("[rejected]", "bash", "-c", pushes)
	require.Empty(t, c.run("git", "ls-remote", "--tags", "origin"))
	c.run("bash", "-c", undo)
	require.Equal(t, before, c.state())
}

// The release and the static checks each install the modules through a local proxy.
func TestPublishedCopyPassesTheStaticChecks(t *testing.T) {
	rehearsesRelease(t)
	c := newClone(t)
	c.run(".ci/rename", newPath)
	c.stubNewest(0)
	c.run(".ci/release", workspace(t).Replace[0].Old.Version)
	c.run("env", "-u", "CI_RESULTS", ".ci/run", "--job", "static")
}
