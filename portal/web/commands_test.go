package web

import (
	"strings"
	"testing"
)

func TestCommandsAreSeparatedFromAdvice(t *testing.T) {
	for _, want := range []string{
		"of the 2GiB in use, bsmtpd accounts for 1GiB",
		"[bsmtpd account set a --address IP], or --route HOST",
		"For the reason: [bsmtpd dns check a.example]. If it fails: [bsmtpd status].",
		"review them with [bsmtpd dns list], then run [bsmtpd dns send] or [bsmtpd dns skip]",
		"allow our IPs ([bsmtpd delivery sources]); it is off (to turn it on: [bsmtpd account set a --filtered])",
		"To find them: [du -xh $(df --output=target /data | tail -1) | sort -h | tail]. Done",
		`run "[bsmtpd domain remove a.example]" now, or use '[bsmtpd queue retry]'`,
	} {
		got := ""
		for _, p := range SplitCommands(strings.NewReplacer("[", "", "]", "").Replace(want)) {
			if got += p.Text; p.Command != "" {
				got += "[" + p.Command + "]"
			}
		}
		if want = strings.NewReplacer(`"`, "", "'", "").Replace(want); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}
