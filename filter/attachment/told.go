package attachment

import "slices"

// NotOpened is what is found in an attachment that could not be opened, for a reason such as "cannot
// be looked into: it takes more than 2s".
func NotOpened(a Attachment, why string) Finding {
	return Finding{Path: (&file{names: a.Names}).path(), Class: Closed, What: shown(why, maxWhat), Limit: true}
}

// Told gives of the findings that a process tells which has read strangers' files what a Look could
// have found: of known classes, in short texts.
func Told(found []Finding) (out []Finding) {
	const more = 2 * len("…") // what was left out is marked
	for _, f := range found[:min(len(found), maxFindings+len(Classes()))] {
		if !slices.Contains(Classes(), f.Class) || len(f.Path) == 0 {
			continue
		}
		one := Finding{Class: f.Class, What: shown(f.What, maxWhat+more), Limit: f.Limit}
		for _, name := range f.Path[:min(len(f.Path), maxPath)] {
			one.Path = append(one.Path, shown(name, maxName+more))
		}
		out = append(out, one)
	}
	return out
}

// maxPath is how many names of a path are believed; Usual has fewer.
const maxPath = 20
