package smtptrace

import "regexp"

// Nothing is searched for secrets. A client's line is shown if it has the form of a command that holds none, and
// else not: it may be a password that was sent too early or too late, or text of a message that was refused.

// safeCommand are those forms.
var safeCommand = regexp.MustCompile(`(?i)^(` +
	`(EHLO|HELO|ETRN|ATRN) +\S+|` +
	`(MAIL +FROM|RCPT +TO) *:.*|` +
	`BDAT +\d+( +LAST)?|` +
	`EHLO|HELO|ATRN|DATA|RSET|NOOP|QUIT|HELP|STARTTLS` +
	`)[ \t]*$`)

// resyncCommand is what a client says that has heard that its DATA was refused.
var resyncCommand = regexp.MustCompile(`(?i)^(RSET|QUIT|DATA|(MAIL FROM|RCPT TO): ?<[^ >]*>( [A-Z0-9-]+(=\S+)?)*)$`)

// safePrefix is what is shown of some other lines.
var safePrefix = regexp.MustCompile(`(?i)^(AUTH +(PLAIN|LOGIN|CRAM-MD5|SCRAM-SHA-(1|256)|XOAUTH2|OAUTHBEARER|NTLM|GSSAPI)|AUTH|EHLO|HELO|MAIL|RCPT|VRFY|EXPN|NOOP|HELP)( |$)`)

const redacted = "[redacted]"

// redactCommand is what is shown of a client's line, and whether that is all of it.
func redactCommand(line string, inAuth bool) (shown string, verbatim bool) {
	switch {
	case inAuth:
		return redacted, false
	case safeCommand.MatchString(line):
		return line, true
	}
	switch prefix := safePrefix.FindString(line); prefix {
	case "":
		return "[redacted: unknown command]", false
	case line:
		return line, false
	default:
		return prefix + redacted, false
	}
}

// replyCode begin a reply.
var replyCode = regexp.MustCompile(`^\d{3}([ -][245]\.\d{1,3}\.\d{1,3}\b)?`)

// replyDescriptions stand for the words of replies that are left out (RFC 4954 sections 4 and 6).
var replyDescriptions = map[string]string{
	"235": "authentication successful", "334": "challenge", "454": "temporary authentication failure or too many wrong passwords",
	"500": "syntax error", "501": "malformed or canceled", "502": "not implemented", "503": "bad sequence of commands",
	"504": "unsupported authentication mechanism", "525": "account disabled", "535": "wrong username or password", "538": "STARTTLS required",
}

// redactReply is what is shown of a line of our reply. Unless the command was shown whole, its words may quote a secret.
func redactReply(line string, verbatim bool) string {
	if verbatim {
		return line
	}
	code := replyCode.FindString(line)
	if desc := replyDescriptions[code[:min(3, len(code))]]; desc != "" {
		return code + " [" + desc + "]"
	}
	return code + " " + redacted
}
