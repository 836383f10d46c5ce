package attachment

import "slices"

// UninspectedFinding is what is found in an attachment that could not be opened, for a reason such as "cannot
// be looked into: it takes more than 2s".
func UninspectedFinding(a Attachment, reason string) Finding {
	return Finding{Path: (&file{names: a.Names}).path(), Class: Unreadable, Description: sanitizeText(reason, maxDescriptionLen), Limit: true}
}

// SanitizeFindings gives of the findings that a process tells which has read strangers' files what a Look could
// have found: of known classes, in short texts.
func SanitizeFindings(findings []Finding) (out []Finding) {
	const ellipsisLen = 2 * len("…") // what was left out is marked
	for _, f := range findings[:min(len(findings), maxFindings+len(Classes()))] {
		if !slices.Contains(Classes(), f.Class) || len(f.Path) == 0 {
			continue
		}
		clean := Finding{Class: f.Class, Description: sanitizeText(f.Description, maxDescriptionLen+ellipsisLen), Limit: f.Limit}
		for _, name := range f.Path[:min(len(f.Path), maxPathDepth)] {
			clean.Path = append(clean.Path, sanitizeText(name, maxNameLen+ellipsisLen))
		}
		out = append(out, clean)
	}
	return out
}

// maxPathDepth is how many names of a path are believed; Usual has fewer.
const maxPathDepth = 20
