package machine

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/inbox"
	"bsmtpd/account/move"
	"bsmtpd/account/relay"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
)

const (
	inboxAddress mail.Address = "eva@a.example"
	oneDay                    = 24 * time.Hour
)

// inboxFixture has the account a, with a quota of 1,000 bytes. Its links are numbered.
type inboxFixture struct{ *moveFixture }

func newInboxFixture(t *testing.T) inboxFixture { return inboxFixture{newMoveFixture(t)} }

func linkDigest(n int) users.Digest { return sha256.Sum256(fmt.Append(nil, n)) }

// createLinks returns the command for count links of inboxAddress, numbered from first.
func createLinks(first, count int, lifetime time.Duration) CreateInboxLinks {
	c := inbox.Create{Login: "a", Lifetime: lifetime, By: "account/a"}
	for n := range count {
		c.Items = append(c.Items, inbox.Item{Address: inboxAddress, Digest: linkDigest(first + n)})
	}
	return CreateInboxLinks{Create: c}
}

func useLink(n, session int) Command {
	return cmd(inbox.Use{Login: "a", ID: inbox.IDOf(linkDigest(n)), Session: linkDigest(-1 - session), Lifetime: 8 * time.Hour})
}

// inboxMessage returns a message of size bytes from the holder of link n, with an outbound copy and the author's.
func inboxMessage(n, recipients, size int) (intake.Message, string) {
	e := enqueueFor(outQueue, int64(size), 0)
	e.Targets = append(e.Targets, spool.Target{Queue: movingQueue, To: []mail.Recipient{{Address: inboxAddress}}})
	return intake.Message{
		Mail:       spool.EnqueueFiltered{Enqueue: e},
		Submission: &relay.Submission{Client: relay.Client{Login: "a"}, Recipients: recipients},
		Inbox:      &inbox.Submission{Login: "a", LinkID: inbox.IDOf(linkDigest(n)), Recipients: recipients},
	}, strings.Repeat("x", size)
}

func sendFromInbox(n, recipients, size int) Command {
	m, body := inboxMessage(n, recipients, size)
	c := cmd(m)
	c.data = []byte(body)
	return c
}

func (f inboxFixture) wantCode(what string, c Command, code mail.Code) {
	f.t.Helper()
	if err := f.try(c).Err; mail.CodeOf(err) != code {
		f.t.Errorf("%s: got %v, want the code %s", what, err, code)
	}
}

// wantRecords checks the numbers of stored links, codes, sending counters and sessions.
func (f inboxFixture) wantRecords(what string, want ...int) {
	f.t.Helper()
	var got []int
	for _, kind := range append(slices.Clone(inbox.RecordKinds), users.SessionRecords) {
		keys, err := kv.Keys(f.db, kv.Prefix(kind.Prefix), 2*inbox.MaxLinksPerAccount)
		if err != nil {
			f.t.Fatal(err)
		}
		got = append(got, len(keys))
	}
	if !slices.Equal(got, want) {
		f.t.Errorf("%s: there are %v links, codes, counters and sessions, want %v", what, got, want)
	}
}

func (f inboxFixture) expire() { f.do(cmd(users.Expire{Limit: users.MaxExpireBatch})) }

func TestInboxLinksExpireAndLeaveNoRecords(t *testing.T) {
	f := newInboxFixture(t)
	f.do(cmd(createLinks(0, 1, time.Hour)))
	expires := f.at.Add(time.Hour)
	f.do(cmd(createLinks(1, 1, 3*oneDay)))
	f.do(useLink(0, 0))
	f.do(sendFromInbox(0, 1, 10))
	f.expire()
	f.wantRecords("before the expiry", 2, 2, 1, 1)

	f.at = expires
	f.wantCode("a login", useLink(0, 1), mail.CodeLinkExpired)
	f.wantCode("a message", sendFromInbox(0, 1, 10), mail.CodeLinkExpired)
	f.expire()
	f.wantRecords("after an hour", 1, 1, 1, 0)
	f.at = f.at.Add(3 * oneDay)
	f.expire()
	f.wantRecords("after three days", 0, 0, 0, 0)
}

func TestADamagedInboxLinkLeavesNoRecords(t *testing.T) {
	f := newInboxFixture(t)
	f.do(cmd(createLinks(0, 2, oneDay)))
	key := inbox.RecordKinds[0].Prefix + "a\x00" + inbox.IDOf(linkDigest(0))
	f.write(func(tx kv.Tx) error { return tx.Set([]byte(key), []byte{0xff}) })
	f.expire()
	f.wantRecords("after the cleanup", 1, 1, 0, 0)
	f.do(useLink(1, 0))
}

func TestInboxRecipientsCountForTwentyFourHours(t *testing.T) {
	f := newInboxFixture(t)
	f.do(cmd(createLinks(0, 2, 3*oneDay)))
	f.do(sendFromInbox(0, 60, 10))
	first := f.at
	f.at = f.at.Add(12 * time.Hour)
	f.wantCode("101 recipients", sendFromInbox(1, 41, 10), mail.CodeInboxSendLimit)
	f.do(sendFromInbox(1, 40, 10))

	f.do(cmd(inbox.Revoke{Login: "a"}))
	f.do(cmd(createLinks(2, 1, 3*oneDay)))
	f.at = first.Add(oneDay - time.Microsecond)
	f.wantCode("a new link, just within the day", sendFromInbox(2, 1, 10), mail.CodeInboxSendLimit)
	f.at = first.Add(oneDay)
	f.wantCode("the second message still counts", sendFromInbox(2, 61, 10), mail.CodeInboxSendLimit)
	if err := f.try(sendFromInbox(2, 60, 10)).Err; err != nil {
		t.Errorf("exactly a day after the first message: %v", err)
	}
}

func TestARefusedInboxMessageChargesNothing(t *testing.T) {
	f := newInboxFixture(t)
	f.do(cmd(createLinks(0, 1, oneDay)))
	f.wantCode("the copy does not fit", sendFromInbox(0, 1, 1001), mail.CodeInboxCopyOverQuota)
	f.wantCode("too many recipients", sendFromInbox(0, 101, 10), mail.CodeInboxSendLimit)
	f.wantCode("an unknown link", sendFromInbox(1, 1, 10), mail.CodeLinkExpired)
	m, body := inboxMessage(0, 2, 10)
	m.Submission.Plan.MaxRecipients = 1
	overPlan := cmd(m)
	overPlan.data = []byte(body)
	if out := f.do(overPlan).(spool.EnqueueResult); out.Deferral == nil {
		t.Errorf("a message above the account's limit got %+v", out)
	}

	f.wantRecords("after the refusals", 1, 1, 0, 0)
	checkQueue(t, spool.Reader{R: f.db}, outQueue)
	usage, err := quota.Get(f.db, "a")
	for sent := range (relay.Reader{R: f.db}).AllUsage(&err) {
		t.Errorf("the account was charged %+v", sent)
	}
	if err != nil || usage.Bytes != 0 {
		t.Errorf("the account uses %+v: %v", usage, err)
	}
	f.do(sendFromInbox(0, inbox.MaxRecipientsPerDay, 1000))
}

func TestAnInboxLinkHasADailyLimitOfLogins(t *testing.T) {
	f := newInboxFixture(t)
	f.do(cmd(createLinks(0, 2, 3*oneDay)))
	for session := range inbox.MaxUsesPerDay {
		f.do(useLink(0, session))
	}
	f.wantError(useLink(0, inbox.MaxUsesPerDay), mail.Limit, "opened 100 times")
	f.do(useLink(1, inbox.MaxUsesPerDay))
	f.at = f.at.Add(oneDay)
	f.do(useLink(0, inbox.MaxUsesPerDay+1))
}

func TestOnlyUnexpiredInboxLinksCountAgainstTheAccountsLimit(t *testing.T) {
	f := newInboxFixture(t)
	f.wantError(cmd(createLinks(0, inbox.MaxBatch+1, oneDay)), mail.Invalid, "1 to 500")
	f.wantError(cmd(createLinks(0, 1, inbox.MaxLifetime+1)), mail.Invalid, "cannot last")
	for first := 0; first < inbox.MaxLinksPerAccount; first += inbox.MaxBatch {
		f.do(cmd(createLinks(first, inbox.MaxBatch, oneDay)))
	}
	another := cmd(createLinks(inbox.MaxLinksPerAccount, 1, oneDay))
	f.wantCode("one link too many", another, mail.CodeTooManyInboxLinks)
	f.at = f.at.Add(oneDay)
	f.do(another)
}

func TestInboxLinksCannotOutrunAPasswordChange(t *testing.T) {
	f := newInboxFixture(t)
	authorizedEarlier := createLinks(0, 1, oneDay)
	f.do(cmd(credentials.Put{Items: []credentials.Item{{Login: "a", Hash: "$1$hash"}}}))
	f.wantError(cmd(authorizedEarlier), mail.Conflict, "has just been changed")
	authorizedEarlier.Create.PasswordSetAt = f.at
	f.do(cmd(authorizedEarlier))

	f.do(cmd(credentials.Put{Items: []credentials.Item{{Login: "a", ATRNSecret: "0123456789abcdef"}}}))
	f.do(cmd(credentials.Renew{Login: "a", OldHash: "$1$hash", Hash: "$6$stronger"}))
	f.do(useLink(0, 0))
}

func TestRemovingAnAccountLeavesNoInboxRecords(t *testing.T) {
	f := newInboxFixture(t)
	f.do(cmd(createLinks(0, 1, oneDay)))
	f.do(useLink(0, 0))
	sent := f.do(sendFromInbox(0, 1, 10)).(spool.EnqueueResult)
	f.do(cmd(spool.Act{Action: spool.ActRemove, Items: []spool.Item{{Queue: movingQueue, ID: sent.ID}}, By: "test"}))
	f.do(cmd(directory.RemoveDomain{Name: "a.example"}))
	f.wantRecords("without the domain", 0, 0, 1, 0)
	f.do(cmd(directory.RemoveAccount{Login: "a"}))
	f.wantRecords("without the account", 0, 0, 0, 0)
}

func TestOnlyACompletedMoveEndsInboxLinks(t *testing.T) {
	f := newInboxFixture(t)
	f.do(cmd(createLinks(0, 1, oneDay)))
	f.closeAccount()
	f.wantError(useLink(0, 0), mail.Limit, "is being moved")
	f.wantError(sendFromInbox(0, 1, 10), mail.Limit, "is being moved")
	f.do(cmd(move.Abort{Ref: f.ref, Confirmed: true}))
	f.do(useLink(0, 0))

	f.ref.ID = "second"
	f.moveAway()
	f.do(cmd(move.Abort{Ref: f.ref, Force: true}))
	f.wantRecords("after a move and a forced reopening", 0, 0, 0, 0)
}

func TestSalvageKeepsMailWhoseInboxLinkIsLost(t *testing.T) {
	m, body := inboxMessage(0, 1, 4)
	m.Inbox.Login = "small"
	m.Submission.Client.Login = "small"
	m.Mail.Enqueue.Targets[1].Queue = "account/small"
	r, err := salvageLogWith(t, func(s *Salvage) { s.Gaps = kv.Gaps{{Range: kv.Prefix("P")}} }, []loggedCommand{{m, body}})
	if err != nil {
		t.Fatal(err)
	}
	checkQueue(t, r, outQueue, "xxxx held")
	checkQueue(t, r, "account/small", "xxxx held")
}

func TestAnInboxLinkEndsWhenItsAddressGetsAMailbox(t *testing.T) {
	f := newInboxFixture(t)
	addMailbox := func(login mail.Login, address mail.Address) {
		mailbox := directory.Account{Login: login, Owner: "a", MailAddresses: []mail.Address{address}, Quota: 1 << 20}
		f.do(cmd(directory.PutAccounts{Items: []directory.PutAccount{{Account: mailbox}}}))
	}
	f.do(cmd(createLinks(0, 1, oneDay)))
	f.do(useLink(0, 0))
	addMailbox("other", "other@a.example")
	f.wantRecords("with a mailbox for another address", 1, 1, 0, 1)
	addMailbox("own", inboxAddress)
	f.wantRecords("with a mailbox", 0, 0, 0, 0)

	f = newInboxFixture(t)
	f.do(cmd(createLinks(0, 1, oneDay)))
	catchAll := directory.Domain{Name: "a.example", Login: "a", Kind: directory.KindCatchAll}
	f.do(cmd(directory.PutDomains{Items: []directory.PutDomain{{Domain: catchAll, IfVersion: directory.AnyVersion}}}))
	f.wantRecords("with a catch-all", 0, 0, 0, 0)
}
