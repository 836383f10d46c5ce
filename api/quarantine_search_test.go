package api

import (
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

func TestQuarantineIsSearchedBySubjectAndDate(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.quarantineSpam("jansen", "spam", "x@jansen.example") // its subject is "You have won"
	arrived := collect(t, fx.admin.Quarantine(fx.ctx(), wire.Filter{}, client.Page{}))[0].Arrived
	for _, c := range []struct {
		filter wire.Filter
		want   int
	}{
		{wire.Filter{Subject: "HAVE  won"}, 1},
		{wire.Filter{Subject: "winner"}, 0},
		{wire.Filter{Since: arrived, Until: arrived}, 1},
		{wire.Filter{Since: arrived.Add(time.Second)}, 0},
		{wire.Filter{Subject: "won", Until: arrived.Add(-time.Second)}, 0},
	} {
		listed := collect(t, fx.admin.Quarantine(fx.ctx(), c.filter, client.Page{}))
		counted, err := fx.admin.ActOnQuarantine(fx.ctx(), wire.Action{Action: "remove", Filter: &c.filter, DryRun: true, At: arrived.Add(time.Hour)}, nil)
		if len(listed) != c.want || counted.Seen != int64(c.want) || err != nil {
			t.Errorf("%+v lists %d and selects %d, want %d: %v", c.filter, len(listed), counted.Seen, c.want, err)
		}
	}
	if _, err := fx.admin.ActOnQuarantine(fx.ctx(), wire.Action{Action: "remove", Filter: &wire.Filter{Subject: " "}}, nil); err == nil || mail.KindOf(err) != mail.Invalid {
		t.Errorf("a blank subject must not select every message: %v", err)
	}
	for _, blank := range []string{" ", "\u200b"} {
		if _, err := fx.admin.ActOnQuarantine(fx.ctx(), wire.Action{Action: "remove", Filter: &wire.Filter{From: blank}}, nil); mail.KindOf(err) != mail.Invalid {
			t.Errorf("the author %q must not select every message: %v", blank, err)
		}
	}
	if _, err := fx.admin.Act(fx.ctx(), wire.Action{Action: "hold", Filter: &wire.Filter{From: "@world"}}, nil); mail.KindOf(err) != mail.Invalid {
		t.Errorf("mail outside the quarantine must not be searched by From: %v", err)
	}
	if _, err := fx.admin.Act(fx.ctx(), wire.Action{Action: "hold", Filter: &wire.Filter{Subject: "won"}}, nil); err == nil || mail.KindOf(err) != mail.Invalid {
		t.Errorf("mail outside the quarantine must not be searched by subject: %v", err)
	}
}
