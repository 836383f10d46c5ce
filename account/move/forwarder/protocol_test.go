package forwarder

import (
	"testing"
	"testing/synctest"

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
