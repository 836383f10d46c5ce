package main

import (
	"io/fs"
	"net/url"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"

	"golang.org/x/net/html"

	"bsmtpd/test/external"
	"bsmtpd/test/manual"
	"bsmtpd/test/tier"
)

// Every link and anchor of the site resolves under any base URL, and no page loads anything from another host.
func TestTheSiteIsSelfContained(t *testing.T) {
	tier.Integration(t)
	dir := t.TempDir()
	if err := build(external.Path(t, "mdbook"), os.DirFS("../../.."), dir); err != nil {
		t.Fatal(err)
	}
	files, seen := manual.Files(t, dir, ".html", ".css"), 0
	for name, text := range files {
		for _, ref := range references(name, text) {
			seen++
			u, err := url.Parse(ref.url)
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			if u.Scheme == "data" || u.IsAbs() && ref.isLink {
				continue
			}
			target := name
			if u.Path != "" {
				target = path.Join(path.Dir(name), u.Path)
			}
			if _, err := fs.Stat(os.DirFS(dir), target); err != nil || u.Host != "" || path.IsAbs(u.Path) {
				t.Errorf("%s refers to %s, which is not in the site", name, u)
			} else if u.Fragment != "" && !strings.Contains(files[target], ` id="`+u.Fragment+`"`) {
				t.Errorf("%s links to %s, but that page has no such anchor", name, u)
			}
		}
	}
	if seen < 1000 {
		t.Errorf("found only %d references", seen)
	}
	for name, text := range manual.Files(t, dir, ".js") {
		if strings.HasPrefix(name, "searchindex") && strings.Contains(text, `"doc/reference/config.html#nodedata_dir"`) {
			return
		}
	}
	t.Error("the search index has no entry for the setting node.data_dir")
}

// reference is a URL in a page or style sheet. Unless it is a link, the browser loads it with the page.
type reference struct {
	url    string
	isLink bool
}

var cssURL = regexp.MustCompile(`url\(['"]?(data:|[^'")]+)`)

func references(name, text string) (refs []reference) {
	if path.Ext(name) == ".css" {
		for _, m := range cssURL.FindAllStringSubmatch(text, -1) {
			refs = append(refs, reference{url: m[1]})
		}
		return refs
	}
	for tokens := html.NewTokenizer(strings.NewReader(text)); tokens.Next() != html.ErrorToken; {
		tag := tokens.Token()
		for _, a := range tag.Attr {
			if a.Key == "href" || a.Key == "src" {
				refs = append(refs, reference{a.Val, tag.Data == "a"})
			}
		}
	}
	return refs
}

func sampleRepository() fstest.MapFS {
	return fstest.MapFS{
		"README.md":        {Data: []byte("# Home\n\n## Manual\n\n| Start | [first steps](doc/tutorial.md) |\n")},
		"doc/tutorial.md":  {Data: []byte("[units](../deploy/), `[code](x)`, [home](../README.md#manual)")},
		"deploy/a.service": {Data: []byte("[Unit]\n")},
	}
}

func TestLinkedFilesBecomePages(t *testing.T) {
	files, err := sources(sampleRepository())
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{
		"SUMMARY.md":          "# Start\n\n- [First steps](doc/tutorial.md)\n\n# Files\n\n- [deploy](deploy.md)\n",
		"doc/tutorial.md":     "[units](../deploy.md), `[code](x)`, [home](../README.md#manual)",
		"deploy.md":           "(deploy/a.service.md)",
		"deploy/a.service.md": "```text\n[Unit]\n```",
	} {
		if got, err := fs.ReadFile(files, name); !strings.Contains(string(got), want) {
			t.Errorf("%s: got %q, %v; want it to contain %q", name, got, err, want)
		}
	}
}

func TestAPageOutsideTheNavigationIsAnError(t *testing.T) {
	repo := sampleRepository()
	repo["doc/howto/tls.md"] = new(fstest.MapFile)
	if _, err := sources(repo); err == nil || !strings.Contains(err.Error(), "doc/howto/tls.md is not in the table") {
		t.Errorf("got %v, want an error about doc/howto/tls.md", err)
	}
}

func FuzzSettingsAsSections(f *testing.F) {
	f.Add("## node\n\n| Key | Environment variable | Description |\n| --- | --- | --- |\n| `name` |  | Text. |\n")
	f.Fuzz(func(t *testing.T, page string) {
		if got := settingsAsSections(page); got != page && !strings.Contains(page, "Environment variable") {
			t.Errorf("a page without settings became %q", got)
		}
	})
}
