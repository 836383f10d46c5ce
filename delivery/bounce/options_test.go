package bounce

import (
	"testing"
	"testing/synctest"
	"time"
)

// A server that does not know its own name can tell nobody anything. That is put
// right by its operator; until then nothing that is owed may be dropped.
func TestInvalidHostnameKeepsDSNsPending(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.server.deps.Hostname = "not a name"
		f.AddPending("anna@example.org")
		time.Sleep(time.Hour)
		synctest.Wait()
		if f.NumPending() != 1 || len(f.discarded) != 0 {
			t.Errorf("%d rows are left, %d were dropped", f.NumPending(), len(f.discarded))
		}
	})
}
