package attachment

import "slices"

// UninspectedFinding returns the finding for an attachment that could not be inspected. reason is its description,
// such as "cannot be inspected: inspection takes more than 2s".
func UninspectedFinding(a Attachment, reason string) Finding {
	return Finding{Path: (&file{names: a.Names}).path(), Class: Unreadable, Description: sanitizeText(reason, maxDescriptionLen), Limit: true}
}

// SanitizeFindings restricts findings to what an Inspector could have produced: a bounded number, known classes,
// and short printable texts. It is for the output of a worker process, which is untrusted after parsing untrusted
// files.
func SanitizeFindings(findings []Finding) (out []Finding) {
	const ellipsisLen = 2 * len("…") // allow for the ellipses in already truncated texts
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

// maxPathDepth limits the names accepted in a Finding.Path. It exceeds the depth in DefaultLimits.
const maxPathDepth = 20
