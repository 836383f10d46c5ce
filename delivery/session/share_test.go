package session

import (
	"fmt"
	"testing"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

func TestSharesAreFewAndHaveEverybody(t *testing.T) {
	for n := 1; n <= spool.MaxRecipients; n += 1 + n/7 {
		var to []spool.Recipient
		for i := range n {
			to = append(to, spool.Recipient{Address: mail.Address(fmt.Sprintf("u%d@x.example", i))})
		}
		before := ""
		for try := range 3 {
			seen := map[mail.Address]bool{}
			shares := share(to, try)
			for _, s := range shares {
				for _, r := range s {
					seen[r.Address] = true
				}
				if len(s) == 0 || len(s) > maxPerTransaction {
					t.Errorf("%d recipients: a share has %d", n, len(s))
				}
			}
			if len(seen) != n || len(shares) > 12+n/maxPerTransaction {
				t.Errorf("%d recipients: %d shares have %d of them", n, len(shares), len(seen))
			}
			if now := fmt.Sprint(shares); now == before && n > 8 {
				t.Errorf("%d recipients: try %d is as the one before", n, try)
			} else {
				before = now
			}
		}
	}
}
