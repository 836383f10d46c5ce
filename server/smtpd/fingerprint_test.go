package smtpd

import (
	"testing"

	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

func TestOnlyReportableCopiesHaveTheFingerprint(t *testing.T) {
	const fingerprint = "\x00\xff"
	filtered := func(v policy.Verdict, c policy.Category) policy.Outcome {
		return policy.Outcome{Verdict: v, Category: c, Fingerprint: fingerprint}
	}
	cases := []struct {
		login   mail.Login
		outcome policy.Outcome
		want    string
	}{
		{"unfiltered", policy.Outcome{}, ""},
		{"virus", filtered(policy.Reject, policy.CategoryVirus), ""},
		{"file", filtered(policy.Quarantine, policy.CategoryFile), ""},
		{"unscanned", filtered(policy.Quarantine, policy.CategoryUnscanned), ""},
		{"marked", filtered(policy.Accept, policy.CategoryUnscanned), fingerprint},
		{"clean", filtered(policy.Accept, ""), fingerprint},
		{"spam", filtered(policy.Quarantine, policy.CategorySpam), fingerprint},
	}
	var tx transaction
	var outcomes []policy.Outcome
	for _, c := range cases {
		tx.to = append(tx.to, mail.Recipient{Address: mail.Address(c.login + "@x.example")})
		tx.queues = append(tx.queues, spool.AccountQueue(c.login))
		outcomes = append(outcomes, c.outcome)
	}
	routed, err := tx.routeRecipients(outcomes)
	if err != nil {
		t.Fatal(err)
	}
	for i, c := range cases {
		if got := routed.arrival.FingerprintOf(i); got != c.want {
			t.Errorf("%s: got %q, want %q", c.login, got, c.want)
		}
	}
}
