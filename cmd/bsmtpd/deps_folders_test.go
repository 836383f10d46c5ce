package main_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// checkFolders reports packages outside topFolders, and top-level folders without a description.
func (m *checkedModule) checkFolders() {
	members := make([][]*checkedPackage, len(topFolders))
	for _, p := range m.packages {
		if p.folder < 0 {
			p.reportPackage("%s is not in a folder that topFolders lists", p.name)
			continue
		}
		members[p.folder] = append(members[p.folder], p)
	}
	for i, folder := range topFolders {
		if len(members[i]) > 0 {
			m.checkDescription(folder.name, members[i])
		}
	}
}

// checkDescription requires a package comment if the folder is a package, and a README.md
// otherwise. Except in the test folders, the text must name each sub-package. The members are
// sorted by name.
func (m *checkedModule) checkDescription(folder string, members []*checkedPackage) {
	first := members[0]
	var source, text string
	if first.name == folder && len(first.Syntax) > 0 {
		source = "package comment"
		for _, file := range first.Syntax {
			text += file.Doc.Text()
		}
	} else {
		source = "README.md"
		readme, _ := os.ReadFile(filepath.Join(m.dir, folder, source)) // a failure is reported below
		text = string(readme)
	}
	words := strings.Fields(strings.ReplaceAll(text, "`", " "))
	if len(words) == 0 {
		first.reportPackage("%s needs a %s that says what belongs in it", folder, source)
		return
	}
	for _, p := range members {
		sub, ok := strings.CutPrefix(p.name, folder+"/")
		if ok && !isListed(testPackages, p.name) && !slices.Contains(words, sub) {
			p.reportPackage("the %s of %s does not list %s", source, folder, sub)
		}
	}
}
