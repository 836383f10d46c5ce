package directory

import (
	"testing"
	"time"
)

func TestOutageNoticeAsPeopleWriteIt(t *testing.T) {
	limits := Limits{OutageDelay: time.Hour}
	for text, want := range map[OutageDelay]time.Duration{
		"": time.Hour, "Default": time.Hour, "OFF": 0, "no": 0, "0": 0, " 90 M": 90 * time.Minute, "1.5d": 36 * time.Hour,
	} {
		a, err := CheckAccount(Account{Login: "jansen", OutageNotice: text})
		if got := limits.OutageDelayOf(&a); err != nil || got != want {
			t.Errorf("%q means %v, %v; want %v", text, got, err, want)
		}
		if needsUpgrade := a.RequiredProtocol() == OutageVersion; needsUpgrade == (a.OutageNotice == OutageDefault) {
			t.Errorf("%q needs protocol version %d", text, a.RequiredProtocol())
		}
	}
	for _, text := range []OutageDelay{"2", "yes", "59s", "31d", "-1h"} {
		if _, err := CheckAccount(Account{Login: "jansen", OutageNotice: text}); err == nil {
			t.Errorf("%q is accepted", text)
		}
	}
}
