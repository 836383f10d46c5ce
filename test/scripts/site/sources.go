package main

import (
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
	"testing/fstest"
	"unicode"

	"bsmtpd/test/manual"
)

// collector gathers the README and every file that its links lead to, directly or not.
type collector struct {
	repo  fs.FS
	files fstest.MapFS      // mdBook's source directory
	pages map[string]string // the path in the repository of each page in files
}

// sources returns mdBook's source directory. Its navigation is the README's table, followed by other linked files.
func sources(repo fs.FS) (fs.FS, error) {
	subjects, err := manual.Contents(repo)
	if err != nil {
		return nil, err
	}
	c := collector{repo, fstest.MapFS{}, map[string]string{}}
	if _, err := c.add("README.md"); err != nil {
		return nil, err
	}
	summary := []byte("[Overview](README.md)\n")
	delete(c.pages, "README.md")
	for _, subject := range subjects {
		summary = fmt.Appendf(summary, "\n# %s\n\n", subject.Title)
		for _, entry := range subject.Entries {
			title := []rune(entry.Title)
			title[0] = unicode.ToUpper(title[0])
			summary = fmt.Appendf(summary, "- [%s](%s)\n", string(title), entry.Path)
			delete(c.pages, entry.Path)
		}
	}
	summary = append(summary, "\n# Files\n\n"...)
	for _, page := range slices.Sorted(maps.Keys(c.pages)) {
		summary = fmt.Appendf(summary, "- [%s](%s)\n", c.pages[page], page)
	}
	c.files["SUMMARY.md"] = &fstest.MapFile{Data: summary}
	return c.files, nil
}

// add adds a file or directory and what it links to. It returns the suffix that links to it need: anything but an
// image becomes a page, because a browser would download a file such as bsmtpd.service instead of showing it.
func (c *collector) add(name string) (suffix string, err error) {
	isImage := slices.Contains([]string{".png", ".jpg", ".svg"}, path.Ext(name))
	if !isImage && path.Ext(name) != ".md" {
		suffix = ".md"
	}
	if c.files[name+suffix] != nil {
		return suffix, nil
	}
	file := new(fstest.MapFile)
	c.files[name+suffix] = file
	if isImage {
		file.Data, err = fs.ReadFile(c.repo, name)
		return "", err
	}
	c.pages[name+suffix] = name
	page, err := c.markdown(name)
	if err != nil {
		return "", err
	}
	for _, link := range slices.Backward(manual.Links(page)) {
		if link.Path == "" {
			continue
		}
		linkSuffix, err := c.add(path.Join(path.Dir(name), link.Path))
		if err != nil {
			return "", fmt.Errorf("%s: %w", name, err)
		}
		page = page[:link.Offset] + path.Clean(link.Path) + linkSuffix + page[link.Offset+len(link.Path):]
	}
	file.Data = []byte(page)
	return suffix, nil
}

// markdown returns the page that shows a file or directory.
func (c *collector) markdown(name string) (string, error) {
	title := "# `" + name + "`\n\n"
	if entries, err := fs.ReadDir(c.repo, name); err == nil {
		list := ""
		for _, e := range entries {
			list += fmt.Sprintf("- [`%s`](%s)\n", e.Name(), path.Join(path.Base(name), e.Name()))
		}
		return title + list, nil
	}
	text, err := fs.ReadFile(c.repo, name)
	switch {
	case name == "doc/reference/config.md":
		return settingsAsSections(string(text)), err
	case path.Ext(name) == ".md":
		return string(text), err
	}
	return title + "```text\n" + strings.TrimSuffix(string(text), "\n") + "\n```\n", err
}

// settingsAsSections replaces each row in the tables of settings by a section with the setting's full name. The search
// finds only the beginnings of words and links only to headings, and six columns do not fit on a phone.
func settingsAsSections(page string) string {
	var out strings.Builder
	var section string
	var columns []string // nil outside a table of settings
	for line := range strings.Lines(page) {
		cells := strings.Split(strings.TrimSuffix(strings.TrimPrefix(line, "| "), " |\n"), " | ")
		switch {
		case cells[0] == "Key" && slices.Contains(cells, "Environment variable"):
			columns = cells
		case len(cells) != len(columns):
			columns = nil
			if strings.HasPrefix(line, "#") {
				section = strings.Trim(line, "# \n")
			}
			out.WriteString(line)
		case cells[0] != "---":
			name, last := strings.TrimPrefix(strings.Trim(cells[0], "`"), section+"."), len(cells)-1
			text := fmt.Sprintf("##### `%s.%s`\n\n%s\n\n", section, name, cells[last])
			for i, cell := range cells[:last] {
				if cell != "" {
					text += fmt.Sprintf("*%s:* %s. ", columns[i], cell)
				}
			}
			out.WriteString(strings.ReplaceAll(text, `\|`, "|") + "\n\n")
		}
	}
	return out.String()
}
