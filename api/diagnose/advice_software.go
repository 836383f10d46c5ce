package diagnose

import (
	"slices"
	"strings"

	"bsmtpd/api/wire"
)

// unixCompanions are the snippets for programs that run beside a Unix mail server.
var unixCompanions = []string{"spf", "fail2ban", "sieve", "fetchmail"}

// needs reports whether the instructions for the selected server software include a program's snippet in a section.
func (a *adviceBuilder) needs(section, program string) bool {
	switch software := a.out.Software; {
	case software == "", program == software, program == "dns":
		return true
	case program == "postfix" && software == "kopano": // Kopano receives mail through Postfix, but has its own relay snippet
		return section != "relay"
	case program == "postfix" && software == "plesk": // Plesk's relay snippet refers to that of Postfix
		return section == "relay"
	case software == "exchange", software == "microsoft365":
		return false
	case software == "stalwart":
		return program == "fetchmail"
	case software == "kopano" && program == "sieve":
		return false
	}
	return slices.Contains(unixCompanions, program)
}

// neededSnippets returns the snippets of a section that concern the selected server software.
func (a *adviceBuilder) neededSnippets(section string, snippets []wire.Snippet) []wire.Snippet {
	return slices.DeleteFunc(slices.Clone(snippets), func(s wire.Snippet) bool {
		program, _, _ := strings.Cut(strings.ReplaceAll(s.For, ",", " "), " ") // as in "postfix, later"
		return !a.needs(section, program)
	})
}
