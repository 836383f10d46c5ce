package manual

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"strings"
)

// Subject is one row of the README's table of contents.
type Subject struct {
	Title   string
	Entries []Entry
}

// Entry is one page in the table of contents. Path is relative to the README.
type Entry struct{ Title, Path string }

var contentsLink = regexp.MustCompile(`\[([^\]]+)\]\(([^:)#]+\.md)(?:#[^)]*)?\)`)

// Contents returns the table under "Manual" in the README, with each page at its first mention. It returns an error
// if the table omits a page below doc.
func Contents(repo fs.FS) (subjects []Subject, err error) {
	readme, err := fs.ReadFile(repo, "README.md")
	if err != nil {
		return nil, err
	}
	_, section, _ := strings.Cut(string(readme), "\n## Manual\n")
	section, _, _ = strings.Cut(section, "\n## ")
	listed := map[string]bool{}
	for line := range strings.Lines(section) {
		row, isRow := strings.CutPrefix(line, "|")
		if !isRow {
			continue
		}
		title, links, _ := strings.Cut(row, "|")
		subject := Subject{Title: strings.TrimSpace(title)}
		for _, m := range contentsLink.FindAllStringSubmatch(links, -1) {
			if !listed[m[2]] {
				listed[m[2]] = true
				subject.Entries = append(subject.Entries, Entry{m[1], m[2]})
			}
		}
		if len(subject.Entries) > 0 {
			subjects = append(subjects, subject)
		}
	}
	var omitted []error
	err = fs.WalkDir(repo, "doc", func(name string, _ fs.DirEntry, err error) error {
		if path.Ext(name) == ".md" && !listed[name] {
			omitted = append(omitted, fmt.Errorf(`%s is not in the table under "Manual" in README.md; add it there`, name))
		}
		return err
	})
	return subjects, errors.Join(append(omitted, err)...)
}
