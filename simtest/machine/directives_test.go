package machine

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/spool"

	"github.com/cockroachdb/datadriven"
)

// directiveArgs provides the arguments of a transcript directive.
type directiveArgs struct {
	t *testing.T
	d *datadriven.TestData
}

func (args directiveArgs) text(key, fallback string) string {
	if args.d.HasArg(key) {
		args.d.ScanArgs(args.t, key, &fallback)
	}
	return fallback
}

func (args directiveArgs) number(key string) uint64 {
	n, err := strconv.ParseUint(args.text(key, "0"), 10, 64)
	if err != nil {
		args.d.Fatalf(args.t, "%s: %v", key, err)
	}
	return n
}

// name returns the first argument, which is positional.
func (args directiveArgs) name() string { return args.d.CmdArgs[0].Key }

// lookupArg returns the element of values that the argument key names, or that fallback names if the argument is
// absent.
func lookupArg[T any](args directiveArgs, key, fallback string, values map[string]T) T {
	v, ok := values[args.text(key, fallback)]
	if !ok {
		args.d.Fatalf(args.t, "%s=%s is not known", key, args.text(key, fallback))
	}
	return v
}

// proposal converts a directive to a command.
func (s *script) proposal(t *testing.T, d *datadriven.TestData) proposal {
	args := directiveArgs{t, d}
	queue := func() spool.QueueName { return spool.QueueName(args.name()) }
	switch d.Cmd {
	case "account":
		return proposal{payload: directory.PutAccounts{By: "op", Items: []directory.PutAccount{{Account: directory.Account{Login: mail.Login(args.name()),
			Quota: int64(args.number("quota")), Addresses: []netip.Addr{netip.AddrFrom4([4]byte{203, 0, 113, args.name()[0]})}}, IfVersion: directory.AnyVersion}}}}
	case "mail":
		return s.mail(args)
	case "claim":
		causes := map[string]spool.Cause{"new": spool.CauseNew, "timer": spool.CauseTimer, "login": spool.CauseLogin}
		return proposal{payload: spool.Claim{Queue: queue(), Node: "n1", Session: args.number("session"), TTL: 10 * time.Minute,
			Cause: lookupArg(args, "cause", "new", causes)}}
	case "settle":
		return s.settle(args)
	case "finish":
		outcomes := map[string]spool.Outcome{"done": spool.OutcomeDone, "failed": spool.OutcomeFailed, "lost": spool.OutcomeLost}
		return proposal{payload: spool.Finish{Queue: queue(), Session: args.number("session"), Outcome: lookupArg(args, "outcome", "done", outcomes),
			Began: s.clock, Reason: args.text("words", ""), LastSeenID: s.ids[len(s.ids)-1]}}
	case "login":
		return proposal{payload: directory.Event{Kind: directory.EventStart, Login: mail.Login(args.name()), NAS: "nas1", Session: args.text("session", "s1"), Source: "radius"}}
	case "act":
		actions := map[string]spool.Action{"hold": spool.ActHold, "release": spool.ActRelease, "remove": spool.ActRemove, "requeue": spool.ActRequeue, "purge": spool.ActPurge,
			"bounce": spool.ActBounce, "retry": spool.ActRetry}
		return proposal{payload: spool.Act{Action: lookupArg(args, "do", "", actions), Items: []spool.Item{{Queue: queue(), ID: s.id(args)}}, By: "op"}}
	case "hold-queue":
		return proposal{payload: spool.HoldQueue{Queue: queue(), By: "op"}}
	case "release-queue":
		return proposal{payload: spool.HoldQueue{Queue: queue(), By: "op", Release: true}}
	case "trigger":
		return proposal{payload: spool.Trigger{Queue: queue(), Cause: spool.CauseOperator, By: "op"}}
	case "sweep":
		return proposal{payload: spool.Sweep{Limit: 100, RepairOnly: d.HasArg("repair-only")}}
	case "expire":
		return proposal{payload: spool.Expire{Limit: 100}}
	}
	d.Fatalf(t, "the directive %s is not known", d.Cmd)
	return proposal{}
}

func (s *script) id(args directiveArgs) mail.ID {
	n, err := strconv.Atoi(strings.TrimPrefix(args.text("id", ""), "m"))
	if err != nil || n > len(s.ids) {
		args.d.Fatalf(args.t, "id: there is no message %s", args.text("id", ""))
	}
	return s.ids[n-1]
}

// mail returns an Enqueue for the queues named in the arguments. With settles=1, the message is the notification
// for m1's pending DSN.
func (s *script) mail(args directiveArgs) proposal {
	body := []byte(strings.Repeat("x", int(args.number("size"))))
	c := spool.Enqueue{Envelope: mail.Envelope{From: mail.Address(args.text("from", "sender@world.example"))}, Size: int64(len(body))}
	if c.Envelope.From == "null" {
		c.Envelope.From = ""
	}
	notify := map[string]mail.Notify{"": 0, "never": mail.NotifyNever}
	for _, a := range args.d.CmdArgs {
		if q := spool.QueueName(a.Key); q.Valid() {
			c.Targets = append(c.Targets, spool.Target{Queue: q, To: []mail.Recipient{{Address: mail.Address(fmt.Sprintf("r%d@%s", len(c.Targets)+1,
				strings.ReplaceAll(a.Key, "/", "."))), Notify: lookupArg(args, "notify", "", notify)}}})
		}
	}
	if args.d.HasArg("settles") {
		var n int
		args.d.ScanArgs(args.t, "settles", &n)
		pending, err := s.spool().PendingDSNs(spool.DSNKey{}, 100)
		must(err)
		i := slices.IndexFunc(pending, func(o spool.PendingDSN) bool { return o.Key.ID == s.ids[n-1] })
		if i < 0 {
			args.d.Fatalf(args.t, "no DSN is pending for m%d", n)
		}
		c.SettlesDSN = &pending[i].Key
	}
	return proposal{c, body}
}

// settle returns a Settle that reports the same status for all recipients of one message.
func (s *script) settle(args directiveArgs) proposal {
	statuses := map[string]spool.DeliveryStatus{"sent": spool.Sent, "deferred": spool.Deferred, "failed": spool.Failed}
	status := lookupArg(args, "fate", "sent", statuses)
	reply := mail.Reply{Code: []int{0, 250, 451, 550}[status], Text: "said the other side"}
	q := spool.QueueName(args.name())
	r := spool.Result{ID: s.id(args), Remote: "mx.example"}
	if status == spool.Deferred {
		r.RetryAt = s.clock.Add(30 * time.Minute)
	}
	m, _, err := s.spool().Message(q, r.ID)
	must(err)
	for _, to := range m.To {
		r.To = append(r.To, spool.RecipientResult{Address: to.Address, Status: status, Reply: reply})
	}
	return proposal{payload: spool.Settle{Queue: q, Session: args.number("session"), Results: []spool.Result{r}}}
}
