package api

import (
	"net"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// What may stand in the way of a customer's mail, as changes of a town where all is
// well.

// mxIs gives the customer's domain other MX records.
func mxIs(hosts ...string) func(*town) {
	return func(w *town) {
		var list []*net.MX
		for i, h := range hosts {
			list = append(list, &net.MX{Host: h, Pref: uint16(10 * (i + 1))})
		}
		w.out.mx["jansen.example"] = list
	}
}

// patched changes the account.
func patched(p wire.AccountPatch) func(*town) {
	return func(w *town) {
		if _, err := w.admin.SetAccount(w.ctx(), "jansen", p); err != nil {
			w.t.Fatal(err)
		}
	}
}

// bannerIs is what the customer's server says first.
func bannerIs(s string) func(*town) { return func(w *town) { w.out.banners["192.0.2.10:25"] = s } }

// hangs has the customer's server say nothing, which is waited for.
func hangs(w *town) {
	bannerIs("")(w)
	cfg := testConfig()
	cfg.ProbeTimeout = time.Second
	w.server.SetConfig(cfg)
}

// loggedIn begins a session.
func loggedIn(address, session string) func(*town) {
	return func(w *town) {
		if _, err := w.admin.SendLogin(w.ctx(), wire.LoginEvent{Login: "jansen", Address: address, NAS: "nas1", Session: session}); err != nil {
			w.t.Fatal(err)
		}
	}
}

// queuedFor puts a message of that age into the queue.
func queuedFor(age time.Duration) func(*town) {
	return func(w *town) { w.mail("account/jansen", "a@b.example", "x@jansen.example", 100, age) }
}

// heldAlone holds the first n messages by themselves.
func heldAlone(n int) func(*town) {
	return func(w *town) {
		var ids []string
		for m, err := range w.admin.Messages(w.ctx(), wire.Filter{Account: "jansen"}, client.Page{Limit: n}) {
			if err != nil {
				w.t.Fatal(err)
			}
			ids = append(ids, m.QueueID)
		}
		if p, err := w.admin.Act(w.ctx(), wire.Action{Action: "hold", IDs: ids}, nil); err != nil || p.Done != int64(n) {
			w.t.Fatal(p, err)
		}
	}
}

// failedTimes are attempts that could not connect.
func failedTimes(n int) func(*town) {
	return func(w *town) {
		for i := range n {
			w.attempt("account/jansen", "no route to host", time.Duration(50-10*i)*time.Minute)
		}
	}
}

// claimedByAnother is a session of another node at work.
func claimedByAnother(w *town) {
	w.apply(func(m *spool.Txn) error {
		_, err := spool.Claim{Queue: "account/jansen", Node: "n2", Session: 1, Until: m.Now.Add(time.Hour), Cause: spool.CauseTimer}.Apply(m)
		return err
	})
}

// answered is an attempt whose server says the same to all that waits: later, or never.
func answered(reply mail.Reply) func(*town) {
	return func(w *town) {
		w.clock = -10 * time.Minute
		defer func() { w.clock = 0 }()
		fate := spool.Deferred
		if reply.Permanent() {
			fate = spool.Failed
		}
		if err := w.apply(func(m *spool.Txn) error {
			if _, err := (spool.Claim{Queue: "account/jansen", Node: "n1", Session: 7, Until: m.Now.Add(time.Minute), Cause: spool.CauseTimer}).Apply(m); err != nil {
				return err
			}
			var results []spool.Result
			var err error
			for msg := range (spool.Reader{R: m.Tx}).Messages("account/jansen", 0, &err) {
				results = append(results, spool.Result{ID: msg.ID, To: []spool.RecipientResult{{Address: msg.To[0].Address, Status: fate, Reply: reply}}})
			}
			if err == nil {
				_, err = spool.Finish{Queue: "account/jansen", Session: 7, Outcome: spool.OutcomeDone, Began: m.Now, Reason: reply.String(),
					Remote: "192.0.2.10:25", Results: results, Cause: spool.CauseTimer}.Apply(m)
			}
			return err
		}); err != nil {
			w.t.Fatal(err)
		}
	}
}
