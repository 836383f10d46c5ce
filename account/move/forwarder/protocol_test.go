package forwarder

import (
	"testing"
	"testing/synctest"

	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

func TestFingerprintIsForwardedIfTheDestinationTakesIt(t *testing.T) {
	const fingerprint = "\x00\xff"
	for name, c := range map[string]struct {
		unfinalized, older bool
		want               string
	}{
		"current":       {want: fingerprint},
		"not finalized": {unfinalized: true},
		"release 1.1.0": {older: true},
	} {
		withFixture(t, func(t *testing.T, f *fixture) {
			f.destination.unfinalized.Store(c.unfinalized)
			f.older.Store(c.older)
			f.source.fingerprint = []byte(fingerprint)
			f.source.receive(mailbox, "1")
			synctest.Wait()
			page, err := history.Reader{R: f.destination.db}.Search(&history.Query{Login: ref.Login}, history.Cursor{}, 1)
			if err != nil || len(page.Entries) != 1 || page.Entries[0].Fingerprint != c.want {
				t.Errorf("%s: %+v, %v", name, page.Entries, err)
			}
		})
	}
}

// Without its Forwarding, a failed copy would not be returned, and its DSN would reveal the forward's destination.
func TestForwardingIsKeptIfTheDestinationTakesIt(t *testing.T) {
	for _, older := range []bool{false, true} {
		withFixture(t, func(t *testing.T, f *fixture) {
			f.older.Store(older)
			f.source.forwarding = &mail.Forwarding{Login: "bob"}
			f.source.receive(mailbox, "1")
			f.destination.wantMail("1")
			var err error
			for msg := range (spool.Reader{R: f.destination.db}).Messages(mailbox, 0, &err) {
				if msg.HasForwarding() == older {
					t.Errorf("the destination is older: %t, and has %+v", older, msg.To)
				}
			}
			if err != nil {
				t.Fatal(err)
			}
		})
	}
}
