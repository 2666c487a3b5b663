package main

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const repositoryRoot = "../.."

var (
	fencedCode = regexp.MustCompile("(?s)```(.*?)```")
	inlineCode = regexp.MustCompile("`([^`]+)`")
)

// manualPage is a Markdown file.
type manualPage struct{ path, text string }

func readManualPage(t *testing.T, path string) manualPage {
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	return manualPage{path, string(text)}
}

func readManual(t *testing.T) (pages []manualPage) {
	for _, pattern := range []string{"README.md", "CHANGELOG.md", "docs/*.md", "docs/reproducers/*/*.md", "examples/README.md", "bench/README.md", "cmd/rcc/alerts/*.md", "conformance/known/*.md"} {
		paths, err := filepath.Glob(filepath.Join(repositoryRoot, pattern))
		require.NoError(t, err)
		require.NotEmpty(t, paths, pattern)
		for _, path := range paths {
			pages = append(pages, readManualPage(t, path))
		}
	}
	return pages
}

// readManualWithoutChangelog is for checks that a name exists, because the upgrade steps also name what was removed.
func readManualWithoutChangelog(t *testing.T) []manualPage {
	return slices.DeleteFunc(readManual(t), func(p manualPage) bool {
		return slices.Contains([]string{"CHANGELOG.md", "upgrading.md"}, filepath.Base(p.path))
	})
}

// captures returns the first group of each match.
func captures(pattern *regexp.Regexp, texts ...string) (all []string) {
	for _, text := range texts {
		for _, match := range pattern.FindAllStringSubmatch(text, -1) {
			all = append(all, match[1])
		}
	}
	return all
}

func (p manualPage) prose() string   { return fencedCode.ReplaceAllString(p.text, "") }
func (p manualPage) spans() []string { return captures(inlineCode, p.prose()) }
func (p manualPage) code() []string  { return append(p.spans(), captures(fencedCode, p.text)...) }

// anchors returns the anchors that GitHub gives the headings.
func (p manualPage) anchors() (all []string) {
	punctuation := regexp.MustCompile(`[^\w -]`)
	for _, heading := range captures(regexp.MustCompile(`(?m)^#+ (.*)`), p.prose()) {
		all = append(all, strings.ReplaceAll(punctuation.ReplaceAllString(strings.ToLower(heading), ""), " ", "-"))
	}
	return all
}

func TestManualLinksResolve(t *testing.T) {
	t.Parallel()
	relativeLink := regexp.MustCompile(`\]\(([^):\s]+)\)`)
	for _, page := range readManual(t) {
		for _, link := range captures(relativeLink, page.prose()) {
			file, anchor, _ := strings.Cut(link, "#")
			target := page.path
			if file != "" {
				target = filepath.Join(filepath.Dir(page.path), file)
			}
			if _, err := os.Stat(target); err != nil || anchor != "" && !slices.Contains(readManualPage(t, target).anchors(), anchor) {
				t.Errorf("%s: broken link %s", page.path, link)
			}
		}
	}
}

func TestManualShowsThePictureOfTheDemo(t *testing.T) {
	t.Parallel()
	picture, _, _ := strings.Cut(string(requireExit(t, 0, "demo")), "\n\n")
	require.Contains(t, readManualPage(t, "../../README.md").text, "```\n"+picture+"\n```")
}

// The test in examples/guides runs the code of the main guides.
func TestManualQuotesCodeThatIsTested(t *testing.T) {
	t.Parallel()
	sources := slices.Concat(goSources(t, "examples", true), goSources(t, "rcconsumer", true), goSources(t, "rckafkago", true))
	code := strings.ReplaceAll(strings.Join(sources, ""), "\t", "")
	for _, guide := range []string{"brokers", "filter", "recipes", "switching"} {
		page := readManualPage(t, filepath.Join(repositoryRoot, "docs", guide+".md"))
		blocks := captures(regexp.MustCompile("(?s)```go\n(.*?)```"), page.text)
		require.NotEmpty(t, blocks, guide)
		for _, block := range blocks {
			assert.True(t, strings.Contains(code, strings.ReplaceAll(block, "\t", "")), "%s:\n%s", page.path, block)
		}
	}
}

// A flag on a command line must belong to that command, and one on its own to any command.
func TestManualFlagsExist(t *testing.T) {
	commandLine := regexp.MustCompile(`(?m)^\s*(?:\$ )?rcc ([a-z][^#|;\n]*)`)
	flag, loneFlag := regexp.MustCompile(`\s(--?[a-zA-Z][\w.-]*)`), regexp.MustCompile(`^(--[a-z][\w.-]*)`)
	ofOtherTools := []string{"--full"}
	root := newTestCommandLine()
	for _, page := range readManualWithoutChangelog(t) {
		for _, line := range captures(commandLine, page.code()...) {
			line, _, _ = strings.Cut(line, " -- ")
			cmd, _, _ := root.Find(strings.Fields(strings.ReplaceAll(line, ",", " ")))
			assert.NotSame(t, root, cmd, "%s: rcc %s", page.path, line)
			for _, name := range captures(flag, line) {
				if !acceptsFlag(cmd, name) {
					t.Errorf("%s: %s has no flag %s", page.path, cmd.CommandPath(), name)
				}
			}
		}
		for _, name := range captures(loneFlag, page.spans()...) {
			if !slices.Contains(ofOtherTools, name) && !slices.ContainsFunc(allCommands(root), func(c *cobra.Command) bool { return acceptsFlag(c, name) }) {
				t.Errorf("%s: no command has the flag %s", page.path, name)
			}
		}
	}
}

func acceptsFlag(cmd *cobra.Command, flag string) bool {
	cmd.InitDefaultHelpFlag() // it also adds the inherited flags
	if long, ok := strings.CutPrefix(flag, "--"); ok {
		return cmd.Flags().Lookup(long) != nil
	}
	return cmd.Flags().ShorthandLookup(flag[1:2]) != nil
}

// A qualified name must be declared in its package, and one such as BufferBytes must occur in the source.
func TestManualOptionsExist(t *testing.T) {
	t.Parallel()
	declaration := regexp.MustCompile(`(?m)^(?:func |type |var |const |\t)([A-Z]\w*)`)
	pages := readManualWithoutChangelog(t)
	for pkg, dir := range map[string]string{"rcconsumer": "rcconsumer", "rckafkago": "rckafkago", "rcpostgres": "rcpostgres", "rcprom": "rcprom", "rctable": "rctable", "rcworker": "rcworker", "rckgo": "rckgo", "kgo": "rckgo"} {
		declared := captures(declaration, goSources(t, dir, false)...) // rckgo has all of kgo's names
		qualified := regexp.MustCompile(`\b` + pkg + `\.([A-Z]\w*)`)
		for _, page := range pages {
			for _, name := range captures(qualified, page.code()...) {
				if !slices.Contains(declared, name) {
					t.Errorf("%s: %s.%s does not exist", page.path, pkg, name)
				}
			}
		}
	}

	words := map[string]bool{}
	for _, source := range goSources(t, ".", true) {
		for word := range strings.FieldsFuncSeq(source, func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) }) {
			words[word] = true
		}
	}
	unqualified := regexp.MustCompile(`^\*?((?:[A-Z][a-z]+){2,})(?:$|\()`)
	for _, page := range pages {
		for _, name := range captures(unqualified, page.spans()...) {
			if !words[name] && filepath.Base(page.path) != "client-matrix.md" { // it quotes other clients
				t.Errorf("%s: %s does not exist", page.path, name)
			}
		}
	}
}

// goSources returns the texts of a package. With all, it adds tests, alert rules and subdirectories.
func goSources(t *testing.T, dir string, all bool) (texts []string) {
	files := os.DirFS(filepath.Join(repositoryRoot, dir))
	require.NoError(t, fs.WalkDir(files, ".", func(path string, entry fs.DirEntry, err error) error {
		switch ext := filepath.Ext(path); {
		case err != nil:
			return err
		case entry.IsDir() && path != "." && (!all || path == ".git"):
			return fs.SkipDir
		case ext != ".go" && ext != ".yml", !all && strings.HasSuffix(path, "_test.go"):
			return nil
		}
		text, err := fs.ReadFile(files, path)
		texts = append(texts, string(text))
		return err
	}))
	return texts
}
