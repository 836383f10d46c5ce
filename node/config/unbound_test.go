package config

import "testing"

func TestOnlyConfiguredListenersAreReportedAsUnbound(t *testing.T) {
	bound := map[string][]string{"mailbox.pop3.listen": {"127.0.0.1:2110"}}
	for text, want := range map[string]int{
		"relay: {listen: []}":                           0,
		"relay: {listen: ['127.0.0.1:2587']}":           1,
		"mailbox: {imap: {listen: ['127.0.0.1:2143']}}": 1,
		"mailbox: {pop3: {listen: ['127.0.0.1:2110']}}": 0,

		"relay: {listen: ['127.0.0.1:2587']}\nsmtpd: {listen: ['127.0.0.1:2587']}": 0,
	} {
		c, err := loadYAML(t, text)
		if err != nil {
			t.Fatal(err)
		}
		if got := c.UnboundWarnings(bound); len(got) != want {
			t.Errorf("%s: got %q, want %d warnings", text, got, want)
		}
	}
}
