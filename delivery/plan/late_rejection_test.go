package plan

import (
	"fmt"
	"testing"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

func TestBatchesAreFewAndCoverAllRecipients(t *testing.T) {
	for n := 1; n <= spool.MaxRecipients; n += 1 + n/7 {
		var to []spool.Recipient
		for i := range n {
			to = append(to, spool.Recipient{Address: mail.Address(fmt.Sprintf("u%d@x.example", i))})
		}
		before := ""
		for attempt := range 3 {
			seen := map[mail.Address]bool{}
			batches := makeBatches(to, attempt)
			for _, s := range batches {
				for _, r := range s {
					seen[r.Address] = true
				}
				if len(s) == 0 || len(s) > maxJobRecipients {
					t.Errorf("%d recipients: a share has %d", n, len(s))
				}
			}
			if len(seen) != n || len(batches) > 12+n/maxJobRecipients {
				t.Errorf("%d recipients: %d shares have %d of them", n, len(batches), len(seen))
			}
			if now := fmt.Sprint(batches); now == before && n > 8 {
				t.Errorf("%d recipients: try %d is as the one before", n, attempt)
			} else {
				before = now
			}
		}
	}
}
