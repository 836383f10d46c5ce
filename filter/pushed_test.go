package filter

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/filter/learned"
	"bsmtpd/mail"
)

func TestPushesTeachWhoExists(t *testing.T) {
	day(t, func(c *cluster, n *Notebook) {
		f := &Filter{notes: n, pushes: make(chan pushed, maxPushed)}
		ctx, cancel := context.WithCancel(context.Background())
		defer synctest.Wait()
		defer cancel()
		go f.study(ctx)
		stands := func(to mail.Address, want learned.Standing, words string) {
			t.Helper()
			time.Sleep(2 * time.Second)
			r, err := learned.Reader{R: c.db}.Recipient("jansen", to, now())
			if err != nil || r.Standing() != want || r.Heard.Words != words {
				t.Errorf("%s is %s: %+v, %v; want %s", to, r.Standing(), r, err, want)
			}
		}
		taken, unknown := mail.Reply{Code: 250, Text: "queued"}, mail.Reply{Code: 550, Text: "User unknown at mx.inside.example"}
		for range 10_000 { // more than wait: nobody is held up
			f.Pushed("jansen", "anna@jansen.example", taken)
		}
		f.Pushed("jansen", "piet@jansen.example", unknown)
		stands("anna@jansen.example", learned.Known, "")
		f.Pushed("jansen", "piet@jansen.example", unknown)
		stands("piet@jansen.example", learned.Unknown, "User unknown at …")
		if n := len(c.told); n > 3 {
			t.Errorf("%d commands for two recipients", n)
		}
		f.Pushed("jansen", "anna@jansen.example", unknown) // she has left
		stands("anna@jansen.example", learned.Unknown, "User unknown at …")
		f.Pushed("jansen", "anna@jansen.example", taken)
		stands("anna@jansen.example", learned.Known, "")

		if err := f.notes.Shown("jansen", "all.example", learned.TakesAll, ""); err != nil {
			t.Fatal(err)
		}
		for i := range 100 {
			f.Pushed("jansen", mail.Address(fmt.Sprintf("%d@all.example", i)), taken)
		}
		stands("5@all.example", learned.Unasked, "")
	})
}
