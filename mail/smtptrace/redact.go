package smtptrace

import "regexp"

// Redaction uses an allowlist instead of searching for secrets. A client's line is shown only if it has the form of
// a command that contains none. Any other line may be a password sent out of sequence, or the content of a rejected
// message.

// safeCommand matches the commands that are shown in full.
var safeCommand = regexp.MustCompile(`(?i)^(` +
	`(EHLO|HELO|ETRN|ATRN) +\S+|` +
	`(MAIL +FROM|RCPT +TO) *:.*|` +
	`BDAT +\d+( +LAST)?|` +
	`EHLO|HELO|ATRN|DATA|RSET|NOOP|QUIT|HELP|STARTTLS` +
	`)[ \t]*$`)

// resyncCommand matches the commands that indicate that a client is no longer sending message content after a
// rejected DATA.
var resyncCommand = regexp.MustCompile(`(?i)^(RSET|QUIT|DATA|(MAIL FROM|RCPT TO): ?<[^ >]*>( [A-Z0-9-]+(=\S+)?)*)$`)

// safePrefix matches the start of other commands, which is shown while the rest is redacted.
var safePrefix = regexp.MustCompile(`(?i)^(AUTH +(PLAIN|LOGIN|CRAM-MD5|SCRAM-SHA-(1|256)|XOAUTH2|OAUTHBEARER|NTLM|GSSAPI)|AUTH|EHLO|HELO|MAIL|RCPT|VRFY|EXPN|NOOP|HELP)( |$)`)

const redacted = "[redacted]"

// redactCommand returns the text to show for a client's line, and whether the line is known to be safe in full.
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

// replyCode matches the reply code and optional enhanced status code at the start of a reply.
var replyCode = regexp.MustCompile(`^\d{3}([ -][245]\.\d{1,3}\.\d{1,3}\b)?`)

// replyDescriptions replace the text of redacted replies (RFC 4954 sections 4 and 6).
var replyDescriptions = map[string]string{
	"235": "authentication successful", "334": "challenge", "454": "temporary authentication failure or too many wrong passwords",
	"500": "syntax error", "501": "malformed or canceled", "502": "not implemented", "503": "bad sequence of commands",
	"504": "unsupported authentication mechanism", "525": "account disabled", "535": "wrong username or password", "538": "STARTTLS required",
}

// redactReply returns the text to show for a line of this server's reply. Unless the command was shown verbatim,
// the reply text is redacted, because it may quote a secret.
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
