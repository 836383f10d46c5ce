package bounce

import (
	"testing"
	"testing/synctest"
	"time"
)

// Without a valid hostname, no DSN can be composed. Pending DSNs must be kept until the operator corrects it.
func TestInvalidHostnameKeepsDSNsPending(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.server.Hostname = "not a name"
		f.AddPending("anna@example.org")
		time.Sleep(time.Hour)
		synctest.Wait()
		if f.NumPending() != 1 || len(f.discarded) != 0 {
			t.Errorf("%d rows are left, %d were dropped", f.NumPending(), len(f.discarded))
		}
	})
}
