package portal_test

import (
	"net/smtp"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/test/tier"
)

// gtube is a line that the filter always treats as spam.
const gtube = "XJS*C4JDBQADN1.NSBN3*2IDNEN*" + "GTUBE-STANDARD-ANTI-UBE-TEST-EMAIL*C.34X\r\n"

const spamMessage = "From: anna@else.example\r\nSubject: Garden club\r\n\r\n" +
	"Our spring catalog has tulips, roses and apple trees at half price. Order before Friday for free delivery.\r\n" + gtube

func TestSpamButtonsMoveMail(t *testing.T) {
	tier.LongUnderRace(t)
	_, b := startNodeWithMail(t)
	const junk = "/my/mail/6"
	wantButtons := func(path string, spam, notSpam bool) {
		t.Helper()
		if body := b.get(path).body; strings.Contains(body, `value="junk"`) != spam || strings.Contains(body, `value="not_junk"`) != notSpam {
			t.Errorf("%s has the wrong buttons: %s", path, body)
		}
	}
	wantButtons("/my/mail/1", true, false)
	wantButtons("/my/mail/1/1", true, false)
	wantButtons("/my/mail/2", false, false)
	b.post("/my/mail/1", "do", "junk", "uid", "1").wantPage("/my/mail/1", "Message moved to Junk", "This folder is empty")
	wantButtons(junk, false, true)
	wantButtons(junk+"/1", false, true)
	b.post(junk, "do", "not_junk", "uid", "1").wantPage(junk, "Message moved to Inbox", "This folder is empty")
	b.get("/my/mail/1").wantPage("/my/mail/1", "The offer")
}

func TestOnlyMailThatTheFilterTaggedIsMarked(t *testing.T) {
	tier.LongUnderRace(t)
	fx, b := startNodeWithMail(t)
	send := func(text string) {
		fx.must(nil, smtp.SendMail(fx.node.ListenAddrs()["smtpd.listen"][0], nil, "anna@else.example", []string{"info@jansen.example"}, []byte(text)))
	}
	wantMark := func(uid string, want bool) {
		t.Helper()
		page := b.get("/my/mail/2/" + uid).wantPage("/my/mail/2/" + uid).body
		inList := strings.Contains(b.get("/my/mail/2").body, "Suspected spam")
		if inList != want || strings.Contains(page, "message as spam") != want || strings.Contains(page, `value="not_junk"`) != want {
			t.Errorf("message %s: marked in the list: %t, want %t: %s", uid, inList, want, page)
		}
	}
	send("X-Spam-Flag: YES\r\nX-Bsmtpd-Filter: verdict=tag; key=1; sig=x\r\nFrom: anna@else.example\r\nSubject: Forged\r\n\r\nHello\r\n")
	wantMark("2", false)

	fx.must(fx.admin.SetAccount(t.Context(), "jansen", wire.AccountPatch{Filtered: new(true),
		Filter: wire.Filters{"greylist": "off", "recipients": "off", "spam": "tag", "certain-spam": "tag"}}))
	send("X-Spam-Flag: NO\r\nX-Bsmtpd-Filter: verdict=accept; key=1; sig=x\r\nFrom: anna@else.example\r\nSubject: Test\r\n\r\n" +
		gtube)
	wantMark("3", true)
	b.post("/my/mail/2", "do", "not_junk", "uid", "3").wantPage("/my/mail/2", "no longer marked as spam", "3 messages") // it stays queued
	wantMark("3", false)
}

func TestNotSpamInTheInboxTrains(t *testing.T) {
	tier.LongUnderRace(t)
	fx, b := startNodeWithMail(t)
	fx.must(fx.admin.SetAccount(t.Context(), "jansen", wire.AccountPatch{Filtered: new(true)}))
	b.post("/my/mail/1", "do", "not_junk", "uid", "1").wantPage("/my/mail/1", "The offer")
	fx.waitForTraining(t, offerMessage, "jansen@provider.example")
}

// waitForTraining waits until the training of the recipient's mailbox affects the score of a message.
func (fx *nodeFixture) waitForTraining(t *testing.T, message, to string) {
	t.Helper()
	deadline := time.Now().Add(time.Minute)
	for trained := false; !trained; time.Sleep(10 * time.Millisecond) { // training may finish after the request
		for result, err := range fx.admin.TestFilter(t.Context(), strings.NewReader(message), client.FilterTestOptions{To: to}) {
			fx.must(nil, err)
			for _, stage := range result.Stages {
				trained = trained || stage.Name == "moves" && len(stage.Found) > 0
			}
		}
		if !trained && time.Now().After(deadline) {
			t.Fatal("the message was not trained")
		}
	}
}

func TestMailboxUsersReleaseTrainsTheirMailbox(t *testing.T) {
	tier.LongUnderRace(t)
	const to = "ursula@jansen.example"
	fx, _ := startNodeWithMail(t)
	fx.must(fx.admin.SetAccount(t.Context(), "jansen", wire.AccountPatch{Filtered: new(true),
		Filter: wire.Filters{"greylist": "off", "recipients": "off", "spam": "quarantine", "certain-spam": "quarantine"}}))
	added, err := fx.admin.AddUserMailbox(t.Context(), "jansen", wire.AddUserMailbox{Address: to, Password: &wire.SetPassword{}})
	fx.must(nil, err)
	fx.must(nil, smtp.SendMail(fx.node.ListenAddrs()["smtpd.listen"][0], nil, "anna@else.example", []string{to}, []byte(spamMessage)))
	b := fx.newBrowser().logIn(to, added.Secret)
	id := b.get("/my/quarantine").extract(`name="free" value="`, `"`)
	b.post("/my/quarantine", "free", id).wantPage("/my/quarantine", "Message released")
	fx.waitForTraining(t, spamMessage, to)
}

// The Move button and IMAP both use Mailbox.Move.
func TestSpamMarkFollowsMoves(t *testing.T) {
	tier.LongUnderRace(t)
	fx, b := startNodeWithMail(t)
	b.get("/my/mail")
	fx.must(fx.admin.SetAccount(t.Context(), "jansen", wire.AccountPatch{Filtered: new(true),
		Filter: wire.Filters{"greylist": "off", "spam": "tag", "certain-spam": "tag", "junk": "on"}}))
	fx.must(nil, smtp.SendMail(fx.node.ListenAddrs()["smtpd.listen"][0], nil, "anna@else.example", []string{"jansen@provider.example"}, []byte(spamMessage)))
	if banner := b.get("/my/mail/6/1").extract("message as spam", "<article"); !strings.Contains(banner, `value="not_junk"`) {
		t.Errorf("the warning has no Not spam button: %s", banner)
	}
	b.post("/my/mail/6", "do", "move", "uid", "1", "to", "1")
	if strings.Contains(b.get("/my/mail/1").wantPage("/my/mail/1", "Garden club").body, "Suspected spam") {
		t.Error("the message is still marked after a move out of Junk")
	}
	b.post("/my/mail/1", "do", "move", "uid", "2", "to", "6")
	b.get("/my/mail/6").wantPage("/my/mail/6", "Suspected spam")
}
