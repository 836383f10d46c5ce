package api

import (
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
)

// The ten ranges of Postfix's qshape end at 21 hours.
func TestRoundAgesDistinguishDays(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	for _, hours := range []time.Duration{200, 100, 50, 23, 0} {
		fx.enqueue("account/jansen", "anna@shop.example", "info@jansen.example", 100, hours*time.Hour)
	}
	want := wire.RoundBuckets{1, 0, 0, 1, 1, 2}
	var got wire.RoundBuckets
	for q, err := range fx.admin.QueuesIn(fx.ctx(), "", true, false, client.Page{}) {
		noError(t, err)
		got.Add(q.RoundAges)
	}
	if got != want {
		t.Errorf("queues: %v, want %v", got, want)
	}
	for _, by := range []string{"queue", "sender", "client"} {
		page, err := fx.admin.Waiting(fx.ctx(), wire.QueuesView{By: by})
		noError(t, err)
		if page.Total.RoundAges != want || page.Total.Ages != (wire.Buckets{0: 1, 9: 4}) {
			t.Errorf("by %s: %+v, want %v", by, page.Total, want)
		}
	}
}
