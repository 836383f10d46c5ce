package api

import (
	"net"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// The helpers in this file introduce delivery problems into a healthy fixture.

// setMX replaces the MX records of jansen's domain.
func setMX(hosts ...string) func(*fixture) {
	return func(fx *fixture) {
		var list []*net.MX
		for i, h := range hosts {
			list = append(list, &net.MX{Host: h, Pref: uint16(10 * (i + 1))})
		}
		fx.net.mx["jansen.example"] = list
	}
}

// patchAccount applies p to jansen's account.
func patchAccount(p wire.AccountPatch) func(*fixture) {
	return func(fx *fixture) {
		if _, err := fx.admin.SetAccount(fx.ctx(), "jansen", p); err != nil {
			fx.t.Fatal(err)
		}
	}
}

// setBanner sets the SMTP greeting of the customer's server.
func setBanner(s string) func(*fixture) {
	return func(fx *fixture) { fx.net.banners["192.0.2.10:25"] = s }
}

// hangServer makes the customer's server send no greeting, and shortens the probe timeout.
func hangServer(fx *fixture) {
	setBanner("")(fx)
	cfg := testConfig()
	cfg.ProbeTimeout = time.Second
	fx.server.SetConfig(cfg)
}

// startLoginSession sends a login event for jansen.
func startLoginSession(address, session string) func(*fixture) {
	return func(fx *fixture) {
		if _, err := fx.admin.SendLogin(fx.ctx(), wire.LoginEvent{Login: "jansen", Address: address, NAS: "nas1", Session: session}); err != nil {
			fx.t.Fatal(err)
		}
	}
}

// enqueueAged queues a message of the given age for jansen.
func enqueueAged(age time.Duration) func(*fixture) {
	return func(fx *fixture) { fx.enqueue("account/jansen", "a@b.example", "x@jansen.example", 100, age) }
}

// holdMessages puts the first n messages on hold individually.
func holdMessages(n int) func(*fixture) {
	return func(fx *fixture) {
		var ids []string
		for m, err := range fx.admin.Messages(fx.ctx(), wire.Filter{Account: "jansen"}, client.Page{Limit: n}) {
			if err != nil {
				fx.t.Fatal(err)
			}
			ids = append(ids, m.QueueID)
		}
		if p, err := fx.admin.Act(fx.ctx(), wire.Action{Action: "hold", IDs: ids}, nil); err != nil || p.Done != int64(n) {
			fx.t.Fatal(p, err)
		}
	}
}

// failAttempts records n delivery attempts that could not connect.
func failAttempts(n int) func(*fixture) {
	return func(fx *fixture) {
		for i := range n {
			fx.failAttempt("account/jansen", "no route to host", time.Duration(50-10*i)*time.Minute)
		}
	}
}

// claimOnOtherNode simulates a running delivery session on node n2.
func claimOnOtherNode(fx *fixture) {
	fx.apply(func(txn *spool.Txn) error {
		_, err := spool.Claim{Queue: "account/jansen", Node: "n2", Session: 1, Until: txn.Now.Add(time.Hour), Cause: spool.CauseTimer}.Apply(txn)
		return err
	})
}

// attemptWithReply records a delivery attempt in which every queued message gets the same 4xx or 5xx reply.
func attemptWithReply(reply mail.Reply) func(*fixture) {
	return func(fx *fixture) {
		fx.commandOffset = -10 * time.Minute
		defer func() { fx.commandOffset = 0 }()
		status := spool.Deferred
		if reply.Permanent() {
			status = spool.Failed
		}
		if err := fx.apply(func(txn *spool.Txn) error {
			if _, err := (spool.Claim{Queue: "account/jansen", Node: "n1", Session: 7, Until: txn.Now.Add(time.Minute), Cause: spool.CauseTimer}).Apply(txn); err != nil {
				return err
			}
			var results []spool.Result
			var err error
			for msg := range (spool.Reader{R: txn.Tx}).Messages("account/jansen", 0, &err) {
				results = append(results, spool.Result{ID: msg.ID, To: []spool.RecipientResult{{Address: msg.To[0].Address, Status: status, Reply: reply}}})
			}
			if err == nil {
				_, err = spool.Finish{Queue: "account/jansen", Session: 7, Outcome: spool.OutcomeDone, Began: txn.Now, Reason: reply.String(),
					Remote: "192.0.2.10:25", Results: results, Cause: spool.CauseTimer}.Apply(txn)
			}
			return err
		}); err != nil {
			fx.t.Fatal(err)
		}
	}
}
