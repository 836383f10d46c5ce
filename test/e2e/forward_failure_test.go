package e2e

import (
	"fmt"
	"net/smtp"
	"regexp"
	"strings"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

const lastLine = "The end of the text."

// sendFromOutside sends a message of about size bytes from a sender whom neither SPF nor DKIM authenticates.
func (s *school) sendFromOutside(from, to string, size int) error {
	text := "From: eva@world.example\r\nSubject: Order\r\n\r\n" + strings.Repeat("12345678\r\n", size/10) + lastLine + "\r\n"
	return smtp.SendMail(s.SMTP(), nil, from, []string{to}, []byte(text))
}

func (s *school) mustSendFromOutside(t *testing.T, from, to string, size int) {
	t.Helper()
	if err := s.sendFromOutside(from, to, size); err != nil {
		t.Fatalf("from <%s> to %s: %v", from, to, err)
	}
}

// storedIDs returns the IDs of the messages in a mailbox.
func (s *school) storedIDs(login string) (ids []string) {
	for _, match := range regexp.MustCompile(`"queue_id":"(\w+)"`).FindAllStringSubmatch(s.CLI("mailbox", "list", login, "-o", "json"), -1) {
		ids = append(ids, match[1])
	}
	return ids
}

// mailboxText returns all messages of a mailbox, with single spaces between their words.
func (s *school) mailboxText(login string) string {
	var words []string
	for _, id := range s.storedIDs(login) {
		words = append(words, strings.Fields(s.CLI("mailbox", "show", id))...)
	}
	return strings.Join(words, " ")
}

func (s *school) emptyMailbox(login string) {
	s.run("mailbox remove " + strings.Join(s.storedIDs(login), " "))
}

func wantCounts(t *testing.T, text string, counts map[string]int) {
	t.Helper()
	for part, want := range counts {
		if got := strings.Count(text, part); got != want {
			t.Errorf("%q occurs %d times, want %d, in: %.3000s", part, got, want, text)
		}
	}
}

func TestAFailedForwardReturnsTheWholeMessage(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := startSchool(t)
	s.run("mailbox add cas@school.example --no-password", "account set school --contact head@world.example",
		"forward add cas@school.example --to typo@home.example --kind user",
		"forward add class@school.example --to cas@school.example --kind group",
		"forward add jansen@provider.example --to cas@school.example",
		"forward add shop@school.example --to typo@shop.example")
	s.mustSendFromOutside(t, "eva@world.example", "cas@school.example", 2<<20)
	s.mustSendFromOutside(t, "", "class@school.example", 10)
	s.mustSendFromOutside(t, "eva@world.example", "jansen@provider.example", 10)
	s.mustSendFromOutside(t, "eva@world.example", "shop@school.example", 10)
	s.mustSendFromOutside(t, "", "shop@school.example", 10)
	if err := s.sendByWebmail(t, "anna_school.example", "anna@school.example", "class@school.example"); err != nil {
		t.Fatal(err)
	}
	s.await(t, "the messages return with their reports, and the colleague gets a bounce",
		map[string]int{"cas_school.example": 6, "school": 4, "smarthost:head@world.example": 1, "anna_school.example": 2},
		"anna_school.example", "cas_school.example", "school", "jansen")
	wantCounts(t, s.mailboxText("cas_school.example"), map[string]int{lastLine: 3, "forwarded to: <typo@home.example>": 3, "you sent": 0})
	wantCounts(t, s.mailboxText("school"), map[string]int{lastLine: 2, "home.example": 0})
	wantCounts(t, s.mailboxText("anna_school.example"), map[string]int{"Final-Recipient: rfc822;class@": 1, "typo": 0, "cas@": 0})
}

func TestReturnedMailOverTheQuotaPausesOnlyItsForward(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := startSchool(t)
	s.run("mailbox add cas@school.example --no-password --quota 10KiB",
		"forward add cas@school.example --to typo@home.example,cas@world.example --kind user",
		"forward add class@school.example --to cas@school.example,anna@school.example --kind group")
	s.mustSendFromOutside(t, "", "cas@school.example", 20_000)
	want := map[string]int{"cas_school.example": 3, "smarthost:cas@world.example": 2}
	s.await(t, "the message returns, and the user gets a notice", want, "cas_school.example")
	if err := s.sendFromOutside("", "cas@school.example", 10); !strings.HasPrefix(fmt.Sprint(err), "452") {
		t.Errorf("mail for the paused forward: %v", err)
	}
	explanation := harness.Run(t, "", harness.Program(t), "account", "explain", "cas@school.example", "--data", s.Data)
	if !strings.Contains(fmt.Sprint(explanation), "is deferred") {
		t.Errorf("the explanation is %v", explanation)
	}

	s.mustSendFromOutside(t, "", "class@school.example", 10)
	want["cas_school.example"]++ // the quota warning
	want["anna_school.example"] = 1
	want["school"] = 2
	want["office:postmaster@school.example"] = 1
	s.await(t, "the group treats the member as full", want, "cas_school.example", "anna_school.example", "school")

	s.emptyMailbox("cas_school.example")
	s.mustSendFromOutside(t, "", "cas@school.example", 10)
}

func TestAFullMailboxForwardsWithoutCopies(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := startSchool(t)
	s.run("mailbox add cas@school.example --no-password --quota 10KiB")
	for round, kind := range []string{" --kind user", ""} {
		s.run("forward add cas@school.example --to cas@home.example --keep" + kind)
		for range 3 {
			s.mustSendFromOutside(t, "eva@world.example", "cas@school.example", 6000) // one fits, without a quota warning
		}
		s.await(t, "all messages and one notice arrive, and nothing bounces",
			map[string]int{"cas_school.example": 1, "smarthost:cas@home.example": 4 * (round + 1)}, "cas_school.example")
		replies := converse(t, s.SMTP(), "EHLO mx.world.example", "MAIL FROM:<> SIZE=8000", "RCPT TO:<cas@school.example>", "QUIT")
		if strings.Contains(replies, ".2.2 ") {
			t.Errorf("with SIZE: %s", replies)
		}
		s.emptyMailbox("cas_school.example")
		s.run("forward remove cas@school.example" + kind)
	}
}

func TestReturnedMailDoesNotStopMailForTheCustomersServer(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := startSchool(t)
	s.run("account set school --quota 10KiB", "forward add old@school.example --to typo@home.example,typo@world.example")
	s.mustSendFromOutside(t, "eva@world.example", "old@school.example", 20_000)
	s.await(t, "the message returns once, with two reports", map[string]int{"school": 3, "office:postmaster@school.example": 1}, "school")
	if err := s.sendFromOutside("", "old@school.example", 10); !strings.HasPrefix(fmt.Sprint(err), "452") {
		t.Errorf("mail for the paused forward: %v", err)
	}
	s.mustSendFromOutside(t, "", "team@school.example", 10)
	s.mustSendFromOutside(t, "", "other@school.example", 2000)
}

func TestAFullMemberWhoForwardsToAnotherMemberCausesNoBounce(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := startSchool(t)
	s.run("mailbox add cas@school.example --no-password --quota 1KiB",
		"forward add cas@school.example --to anna@school.example --kind user --keep",
		"forward add anna@school.example --to anna@home.example --kind user",
		"forward add class@school.example --to anna@school.example,cas@school.example --kind group")
	s.mustSendFromOutside(t, "eva@world.example", "class@school.example", 2000)
	s.await(t, "the message and the notice arrive", map[string]int{"smarthost:anna@home.example": 2})
}

func TestAPausedForwardStillDeliversTheCopyForTheCustomersServer(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := startSchool(t)
	s.run("account set school --quota 30KiB", "delivery suspend account/school", "forward add shop@school.example --to typo@home.example --keep")
	s.mustSendFromOutside(t, "", "shop@school.example", 20_000)
	s.await(t, "the message returns", map[string]int{"school": 2}, "school")
	s.mustSendFromOutside(t, "", "shop@school.example", 10)
	s.run("delivery resume account/school")
	s.await(t, "both arrive, and a quota warning", map[string]int{"school": 3, "office:shop@school.example": 2, "office:postmaster@school.example": 2}, "school")
}

func TestASharedCopyReturnsToEachUserWhoForwardsThere(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := startSchool(t)
	s.run("mailbox add cas@school.example --no-password",
		"forward add anna@school.example --to typo@home.example --kind user",
		"forward add cas@school.example --to typo@home.example --kind user",
		"forward add class@school.example --to anna@school.example,cas@school.example --kind group")
	s.mustSendFromOutside(t, "eva@world.example", "class@school.example", 10)
	s.await(t, "both get it", map[string]int{"anna_school.example": 2, "cas_school.example": 2}, "anna_school.example", "cas_school.example")
}
