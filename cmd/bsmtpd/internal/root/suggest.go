package root

import (
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/cmd/bsmtpd/internal/queuecmd"
)

// listQueued is the equivalent of postqueue, which does not list the mail in mailboxes.
const listQueued = "queue list --state queued"

// commandSuggestions maps Postfix and Exim commands and other likely words to their bsmtpd equivalents.
// A word that follows a command is listed with that command. doc/howto/troubleshoot.md lists more.
var commandSuggestions = map[string]string{
	"postqueue": listQueued, "mailq": listQueued, "exiqgrep": "queue search", "exipick": "queue search",
	"postsuper": "queue --help", "postcat": "mailbox show", "qshape": "queue summary",
	"flush": "queue retry " + queuecmd.AllKeyword, "runq": "queue retry " + queuecmd.AllKeyword, "exinext": "queue show", "exiwhat": "queue list --state active",
	"exigrep": "history search", "pflogsumm": "status --all", "eximstats": "status --all",
	"postfix": "serve", "start": "serve", "check": "check-config", "configtest": "check-config", "postconf": "check-config",
	"reload": "systemctl reload bsmtpd", "restart": "systemctl restart bsmtpd", "stop": "systemctl stop bsmtpd",
	"freeze": "queue hold", "thaw": "queue release", "delete": "queue remove", "rm": "queue remove", "hold": "queue hold",
	"release": "queue release", "requeue": "queue requeue", "bounce": "queue bounce", "retry": "queue retry", "list": "queue list",
	"search": "queue search", "show": "queue show", "summary": "queue summary", "explain": "account explain",
	"users": "user list", "customer": "account", "log": "history search", "logs": "history search",
	"whitelist": "allow", "allowlist": "allow", "blacklist": "block", "blocklist": "block",

	"alias":   "forward add ADDRESS --to ADDRESS",
	"aliases": "forward list LOGIN",
	"group":   "forward add ADDRESS --kind group --to ADDRESS",
	"groups":  "forward list LOGIN",
	"quota":   "account set LOGIN --quota SIZE",

	"account alias":   "account set LOGIN --add-alias NAME",
	"account quota":   "account set LOGIN --quota SIZE",
	"account disable": "account set LOGIN --inactive REASON",
	"account enable":  "account set LOGIN --active",
	"mailbox alias":   "mailbox set ADDRESS --add-alias NAME",
	"mailbox quota":   "mailbox set ADDRESS --quota SIZE",
	"mailbox disable": "mailbox set ADDRESS --inactive REASON",
	"mailbox enable":  "mailbox set ADDRESS --active",
}

// subcommandSynonyms maps synonyms to common subcommand names. The first name that exists is suggested.
var subcommandSynonyms = map[string][]string{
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

// flagSuggestions maps the flags of other mail servers' tools to the equivalent bsmtpd commands.
var flagSuggestions = map[string]string{
	"-bp": listQueued, "-p": listQueued, "-bpc": "status", "-bpr": listQueued,
	"-q": "queue retry " + queuecmd.AllKeyword, "-qf": "queue retry " + queuecmd.AllKeyword, "-qff": "queue retry " + queuecmd.AllKeyword, "-f": "queue retry " + queuecmd.AllKeyword,
	"-M": "queue retry", "-Mf": "queue hold", "-Mt": "queue release", "-Mrm": "queue remove",
	"-Mvh": "mailbox show --headers", "-Mvb": "mailbox show", "-Mvl": "history show",
	"-d": "queue remove", "-bd": "serve", "-bt": "find",
}

// subcommandPath returns the path of c without the program name.
func subcommandPath(c *cobra.Command) string {
	_, path, _ := strings.Cut(c.CommandPath(), " ")
	return path
}

// firstUnknownFlag returns the first flag in argv that c does not define, or "" if there is none.
func firstUnknownFlag(c *cobra.Command, argv []string) string {
	for _, arg := range argv {
		name, long := strings.CutPrefix(arg, "--")
		name, _, _ = strings.Cut(name, "=")
		switch {
		case arg == "--":
			return ""
		case long && c.Flag(name) == nil:
			return arg
		case !long && len(arg) > 1 && arg[0] == '-' && c.Flags().ShorthandLookup(arg[1:2]) == nil:
			return arg
		}
	}
	return ""
}

// suggestCommand returns the command that the user probably meant by an unknown word, or "" if there is no
// suggestion.
func suggestCommand(c *cobra.Command, word string) string {
	word = strings.ToLower(word)
	suggestion := commandSuggestions[strings.TrimSpace(subcommandPath(c)+" "+word)]
	if strings.HasPrefix(suggestion, "systemctl ") {
		return suggestion
	}
	if suggestion != "" {
		return c.Root().Name() + " " + suggestion
	}
	for _, name := range append([]string{word}, subcommandSynonyms[word]...) {
		for _, sub := range c.Commands() {
			if sub.Name() == name {
				return sub.CommandPath()
			}
		}
	}
	c.SuggestionsMinimumDistance = 2
	if similar := c.SuggestionsFor(word); len(similar) > 0 {
		return c.CommandPath() + " " + similar[0]
	}
	return ""
}
