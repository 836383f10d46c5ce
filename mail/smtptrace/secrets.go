package smtptrace

import "regexp"

// Nothing is searched for secrets. A client's line is shown if it has the form of a command that holds none, and
// else not: it may be a password that was sent too early or too late, or text of a message that was refused.

// harmless are those forms.
var harmless = regexp.MustCompile(`(?i)^(` +
	`(EHLO|HELO|ETRN|ATRN) +\S+|` +
	`(MAIL +FROM|RCPT +TO) *:.*|` +
	`BDAT +\d+( +LAST)?|` +
	`EHLO|HELO|ATRN|DATA|RSET|NOOP|QUIT|HELP|STARTTLS` +
	`)[ \t]*$`)

// backOnTrack is what a client says that has heard that its DATA was refused.
var backOnTrack = regexp.MustCompile(`(?i)^(RSET|QUIT|DATA|(MAIL FROM|RCPT TO): ?<[^ >]*>( [A-Z0-9-]+(=\S+)?)*)$`)

// beginning is what is shown of some other lines.
var beginning = regexp.MustCompile(`(?i)^(AUTH +(PLAIN|LOGIN|CRAM-MD5|SCRAM-SHA-(1|256)|XOAUTH2|OAUTHBEARER|NTLM|GSSAPI)|AUTH|EHLO|HELO|MAIL|RCPT|VRFY|EXPN|NOOP|HELP)( |$)`)

const leftOut = "[redacted]"

// command is what is shown of a client's line, and whether that is all of it.
func command(line string, signsIn bool) (shown string, whole bool) {
	switch {
	case signsIn:
		return leftOut, false
	case harmless.MatchString(line):
		return line, true
	}
	switch begins := beginning.FindString(line); begins {
	case "":
		return "[redacted: unknown command]", false
	case line:
		return line, false
	default:
		return begins + leftOut, false
	}
}

// codes begin a reply.
var codes = regexp.MustCompile(`^\d{3}([ -][245]\.\d{1,3}\.\d{1,3}\b)?`)

// meanings stand for the words of replies that are left out (RFC 4954 sections 4 and 6).
var meanings = map[string]string{
	"235": "authentication successful", "334": "challenge", "454": "temporary authentication failure or too many wrong passwords",
	"500": "syntax error", "501": "malformed or canceled", "502": "not implemented", "503": "bad sequence of commands",
	"504": "unsupported authentication mechanism", "525": "account disabled", "535": "wrong username or password", "538": "STARTTLS required",
}

// reply is what is shown of a line of our reply. Unless the command was shown whole, its words may quote a secret.
func reply(line string, plain bool) string {
	if plain {
		return line
	}
	code := codes.FindString(line)
	if meaning := meanings[code[:min(3, len(code))]]; meaning != "" {
		return code + " [" + meaning + "]"
	}
	return code + " " + leftOut
}
