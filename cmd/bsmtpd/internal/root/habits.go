package root

import (
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/cmd/bsmtpd/internal/queuecmd"
)

// habits are words of Postfix and Exim, and what does the same here. doc/howto/troubleshoot.md has more of them.
var habits = map[string]string{
	"postqueue": "queue list", "mailq": "queue list", "exiqgrep": "queue search", "exipick": "queue search",
	"postsuper": "queue --help", "postcat": "mailbox show", "qshape": "queue summary",
	"flush": "queue retry " + queuecmd.AllWord, "runq": "queue retry " + queuecmd.AllWord, "exinext": "queue show", "exiwhat": "queue list --state active",
	"exigrep": "history search", "pflogsumm": "status --all", "eximstats": "status --all",
	"postfix": "serve", "start": "serve", "check": "check-config", "configtest": "check-config", "postconf": "check-config",
	"reload": "systemctl reload bsmtpd", "restart": "systemctl restart bsmtpd", "stop": "systemctl stop bsmtpd",
	"freeze": "queue hold", "thaw": "queue release", "delete": "queue remove", "rm": "queue remove", "hold": "queue hold",
	"release": "queue release", "requeue": "queue requeue", "bounce": "queue bounce", "retry": "queue retry", "list": "queue list",
	"search": "queue search", "show": "queue show", "summary": "queue summary", "explain": "account explain",
	"users": "user list", "customer": "account", "log": "history search", "logs": "history search",
}

// synonyms are other words for what most nouns can do. The first that there is counts.
var synonyms = map[string][]string{
	"delete": {"remove"}, "del": {"remove"}, "rm": {"remove"}, "drop": {"remove"}, "purge": {"remove"},
	"create": {"add"}, "new": {"add"}, "insert": {"add"},
	"ls": {"list"}, "all": {"list"}, "print": {"list", "show"},
	"info": {"show"}, "get": {"show", "list"}, "view": {"show"}, "cat": {"show"}, "details": {"show"},
	"edit": {"set"}, "modify": {"set"}, "update": {"set"}, "change": {"set"},
	"find": {"search", "list"}, "grep": {"search"}, "why": {"explain"},
	"flush": {"retry"}, "run": {"retry"}, "deliver": {"retry"}, "kick": {"retry"}, "push": {"retry", "send"},
	"freeze": {"hold"}, "thaw": {"release"}, "unhold": {"release"}, "free": {"release"}, "restore": {"requeue"}, "undo": {"requeue"},
	"qshape": {"summary"}, "count": {"summary"}, "stats": {"summary"},
}

// flagHabits are flags with which other programs of mail servers are told what to do.
var flagHabits = map[string]string{
	"-bp": "queue list", "-p": "queue list", "-bpc": "status", "-bpr": "queue list",
	"-q": "queue retry " + queuecmd.AllWord, "-qf": "queue retry " + queuecmd.AllWord, "-qff": "queue retry " + queuecmd.AllWord, "-f": "queue retry " + queuecmd.AllWord,
	"-M": "queue retry", "-Mf": "queue hold", "-Mt": "queue release", "-Mrm": "queue remove", "-Mvh": "mailbox show --headers", "-Mvb": "mailbox show", "-Mvl": "history show",
	"-d": "queue remove", "-bd": "serve", "-bt": "find",
}

// strangeFlag is the first flag that a command does not have; empty: it has them all.
func strangeFlag(c *cobra.Command, said []string) string {
	for _, word := range said {
		name, long := strings.CutPrefix(word, "--")
		name, _, _ = strings.Cut(name, "=")
		switch {
		case word == "--":
			return ""
		case long && c.Flag(name) == nil:
			return word
		case !long && len(word) > 1 && word[0] == '-' && c.Flags().ShorthandLookup(word[1:2]) == nil:
			return word
		}
	}
	return ""
}

// meant is the command that somebody had in mind who said a word that is none; empty: nobody knows.
func meant(c *cobra.Command, word string) string {
	word = strings.ToLower(word)
	if !c.HasParent() {
		if what, ok := habits[word]; strings.HasPrefix(what, "systemctl ") {
			return what
		} else if ok {
			return c.Name() + " " + what
		}
	}
	for _, name := range append([]string{word}, synonyms[word]...) {
		for _, sub := range c.Commands() {
			if sub.Name() == name || sub.HasAlias(name) {
				return sub.CommandPath()
			}
		}
	}
	c.SuggestionsMinimumDistance = 2
	if near := c.SuggestionsFor(word); len(near) > 0 {
		return c.CommandPath() + " " + near[0]
	}
	return ""
}
