package smtpd

import (
	"testing"

	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

func TestFullQuarantineDefers(t *testing.T) {
	type target struct {
		queue  spool.QueueName
		result spool.TargetResult
	}
	over := func(usage, quota int64) spool.TargetResult {
		return spool.TargetResult{Refusal: spool.OverQuota, Usage: usage, Quota: quota}
	}
	fullQueue, tooSmall := target{spool.AccountQueue("a"), over(90, 100)}, target{spool.QuarantineQueue("b"), over(0, 25)}
	full, free := target{spool.QuarantineQueue("c"), over(120, 125)}, target{spool.QuarantineQueue("d"), spool.TargetResult{Refusal: spool.OtherTargetRefused}}
	for name, tt := range map[string]struct {
		targets []target
		want    string
	}{
		"full queue":                  {[]target{fullQueue}, "5.2.2"},
		"larger than the quarantine":  {[]target{tooSmall}, "5.2.3"},
		"full quarantine":             {[]target{full}, "4.2.2"},
		"one of three may fit later":  {[]target{fullQueue, tooSmall, full}, "4.2.2"},
		"full queue, free quarantine": {[]target{fullQueue, free}, "4.2.2"},
	} {
		m, got := spool.Enqueue{Size: 28}, spool.EnqueueResult{}
		for _, one := range tt.targets {
			m.Targets, got.Targets = append(m.Targets, spool.Target{Queue: one.queue}), append(got.Targets, one.result)
		}
		if r := new(Server).rejectionForTargets(&m, got); r.Status.String() != tt.want {
			t.Errorf("%s: got %v, want %s", name, r.Reply, tt.want)
		}
	}
}

func TestSharedCopyHasTheLargestCapacity(t *testing.T) {
	for _, capacities := range [][2]int64{{25, 125}, {125, 25}} {
		for _, second := range []history.Verdict{history.Quarantine, history.Reject} {
			var f routedMessage
			queue := spool.QuarantineQueue("jansen")
			f.add(queue, mail.Recipient{Address: "a@one.example"}, spool.Copy{QuarantineLimit: capacities[0]}, history.Decision{Verdict: history.Quarantine})
			f.add(queue, mail.Recipient{Address: "b@two.example"}, spool.Copy{QuarantineLimit: capacities[1]}, history.Decision{Verdict: second})
			if got := f.copies[0].QuarantineLimit; got != 125 {
				t.Errorf("%v, second verdict %v: capacity %d, want 125", capacities, second, got)
			}
		}
	}
}
