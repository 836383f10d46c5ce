// Site builds the manual as a searchable static site with mdBook. Run it in the repository's root:
//
//	site DIRECTORY
//
// It replaces the contents of the directory. mdBook was chosen because it follows CommonMark and GitHub's anchors, and
// its search needs no server.
package main

import (
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
)

//go:embed book.toml site.css
var bookConfig embed.FS

const installAdvice = `mdbook is not in PATH; install mdBook 0.5 with one of these commands:
  micromamba create -y -p "$PWD/.cache/mdbook" -c conda-forge mdbook=0.5
  cargo install mdbook --version '^0.5'`

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: site DIRECTORY")
		os.Exit(2)
	}
	if err := build("mdbook", os.DirFS("."), os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, "site:", err)
		os.Exit(1)
	}
	fmt.Printf("Open %s in a browser, or copy its directory to a web server.\n", filepath.Join(os.Args[1], "index.html"))
}

// build writes the site for the repository to dir. A warning from mdBook is an error, because it means that text is
// lost, as with a <WORD> that is read as HTML.
func build(mdbook string, repo fs.FS, dir string) error {
	if _, err := exec.LookPath(mdbook); err != nil {
		return errors.New(installAdvice)
	}
	dir, err := filepath.Abs(dir)
	if err != nil {
		return err
	}
	files, err := sources(repo)
	if err != nil {
		return err
	}
	book, err := os.MkdirTemp("", "bsmtpd-site-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(book)
	if err := errors.Join(os.CopyFS(book, bookConfig), os.CopyFS(filepath.Join(book, "src"), files)); err != nil {
		return err
	}
	cmd := exec.Command(mdbook, "build", "--dest-dir", dir, book)
	// The search module only warns about the size of its index.
	cmd.Env = append(os.Environ(), "MDBOOK_LOG=warn,mdbook_html::html_handlebars::search=error")
	if out, err := cmd.CombinedOutput(); err != nil || len(out) > 0 {
		return errors.Join(fmt.Errorf("mdbook, which must be version 0.5, reports:\n%s", out), err)
	}
	return nil
}
