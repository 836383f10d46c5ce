package main

import (
	"maps"
	"net/smtp"
	"slices"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/migrate"
	"bsmtpd/mail"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// A conversion is interrupted after each step. Every address reaches the same mailboxes throughout.
func TestMailArrivesAlikeAfterEachStepOfAConversion(t *testing.T) {
	tier.Integration(t)
	tier.LongUnderRace(t)
	t.Parallel()
	s := harness.NewServer(t, harness.Isolated().With(harness.Settings{"node.provider_domains": []string{"provider.example"}}))
	s.Program = "bsmtpd" // see TestMain
	s.Start()
	const owner, anna, bram, other = "school.example", "anna_school.example", "bram_school.example", "jansen"
	want := map[mail.Login]int64{owner: 0, anna: 0, bram: 0, other: 0}
	for login := range want {
		s.CLI("account", "add", string(login))
	}
	s.CLI("domain", "add", "school.example", "--account", owner, "--kind", "mailbox")
	for _, f := range [][]string{
		{"anna@school.example", anna + "@provider.example"},
		{"bram@school.example", bram + "@provider.example", other + "@provider.example"},
		{"office@school.example", "anna@school.example"},
		{"info@school.example", "office@school.example"},
		{"head@school.example", "bram@school.example"},
		{"team@school.example", anna + "@provider.example", bram + "@provider.example"},
		{"@school.example", anna + "@provider.example"},
	} {
		var put wire.PutForward
		for _, to := range f[1:] {
			put.To = append(put.To, mail.Address(to))
		}
		if err := s.API.PutForward(t.Context(), f[0], put); err != nil {
			t.Fatal(err)
		}
	}
	reaches := map[string][]mail.Login{"anna@school.example": {anna}, "bram+tag@school.example": {bram, other}, "info@school.example": {anna},
		"head@school.example": {bram, other}, "team@school.example": {anna, bram}, "unknown@school.example": {anna}, bram + "@provider.example": {bram}}

	var done []string
	for len(done) < 20 {
		for _, to := range slices.Sorted(maps.Keys(reaches)) {
			if err := smtp.SendMail(s.SMTP(), nil, "x@world.example", []string{to}, []byte("Subject: hello\r\n\r\nHello\r\n")); err != nil {
				t.Fatalf("after %q: %s: %v", done, to, err)
			}
			for _, login := range reaches[to] {
				want[login]++
			}
			for login, n := range want {
				if info, err := s.API.Account(t.Context(), login); err != nil || info.Messages != n {
					t.Fatalf("after %q and mail to %s: %s has %d messages, want %d: %v", done, to, login, info.Messages, n, err)
				}
			}
		}
		steps, err := migrate.PlanConversion(t.Context(), s.API, "school.example", migrate.ConvertOptions{})
		i := slices.IndexFunc(steps, func(s migrate.Step) bool { return s.Apply != nil })
		if err == nil && i < 0 {
			break
		}
		if err == nil {
			err, done = steps[i].Apply(t.Context()), append(done, string(steps[i].Action)+" "+steps[i].Object)
		}
		if err != nil {
			t.Fatalf("%q: %v", done, err)
		}
	}
	const wantDone = "convert account anna_school.example, convert account bram_school.example, change forward @school.example, remove forward anna@school.example, " +
		"change forward bram@school.example, remove forward info@school.example, remove forward office@school.example, change forward team@school.example"
	if got := strings.Join(done, ", "); got != wantDone {
		t.Errorf("the steps were: %s", got)
	}
}
