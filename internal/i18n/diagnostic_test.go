package i18n

import "testing"

func TestDutchDiagnosticsKeepOnlyRemoteReplies(t *testing.T) {
	nl := dutchDiagnostics
	for _, c := range [][2]string{
		{Diagnostic("en", "connection refused", "refused"), "connection refused"},
		{Diagnostic("nl", "", ""), ""},
		{Diagnostic("nl", "example.com", ""), "example.com"},
		{Diagnostic("nl", "example.com: 451 4.3.0 busy", ""), "example.com: 451 4.3.0 busy"},
		{Diagnostic("nl", "connect to 192.0.2.1:465: connection refused", ""), nl["refused"]},
		{Diagnostic("nl", "could not connect to 192.0.2.1:25 within 30s", ""), nl["timeout"]},
		{Diagnostic("nl", "no response within the time limit", ""), nl["timeout"]},
		{Diagnostic("nl", "no answer in time", ""), nl["timeout"]},                 // stored by older versions
		{Diagnostic("nl", "the other side closed the connection", ""), nl["lost"]}, // stored by older versions
		{Diagnostic("nl", "look up a.example: the name does not exist in DNS", ""), nl["no-name"]},
		{Diagnostic("nl", "example.com: connection refused", "tls"), "example.com: " + nl["tls"]},
		{Diagnostic("nl", "connection refused", "from-a-later-release"), nl["other"]},
		{Diagnostic("nl", "451 4.3.0 busy", "deferred"), "451 4.3.0 busy"},
		{Diagnostic("nl", "an unknown failure", ""), nl["other"]},
		{Reply("nl", "a@example.com: 552 5.3.4 too large"), "a@example.com: SMTP-code 552 5.3.4. " + Causes("nl")["too-large"]},
		{Reply("nl", "535 5.7.8 wrong password, from <192.0.2.10>"), "SMTP-code 535 5.7.8 (192.0.2.10). " + nl["other"]},
	} {
		if c[0] != c[1] {
			t.Errorf("got %q, want %q", c[0], c[1])
		}
	}
}
