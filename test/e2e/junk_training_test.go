package e2e

import (
	"fmt"
	"io"
	"net"
	"net/smtp"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

const (
	catalog = "From: eva@world.example\r\nDate: Mon, 5 Jan 2026 08:00:00 +0000\r\nMessage-ID: <1@world.example>\r\nSubject: Garden benches\r\n\r\n" +
		"Hello Jan,\r\n\r\nour spring catalog of garden benches is ready. The oak model now comes in three widths, and we deliver\r\n" +
		"on Tuesdays and Fridays. Let me know which of them suits your terrace.\r\n\r\nKind regards,\r\nEva\r\n"
	officePassword = "a long office password"

	anna, bram, owner = "anna@office.example", "bram@office.example", "office@office.example"
)

// office is a server with a filtered account that has its own mailbox, and the user mailboxes anna and bram.
type office struct {
	*harness.Server
	t   *testing.T
	api *client.Client
}

func startOffice(t *testing.T) office {
	s := harness.NewServer(t, harness.Isolated().With(harness.Settings{"filter.lookups.resolver": []string{"127.0.0.1:1"},
		"mailbox.imap.listen": []string{harness.FreeAddr(t, "127.0.0.1")}, "mailbox.pop3.listen": []string{}}))
	s.Start()
	o := office{s, t, client.Socket(host.System().Net, filepath.Join(s.Data, "admin.sock"))}
	o.run("account add office --plan paid --filtered", "account set office --recipients off --greylist off",
		"domain add office.example --account office --kind catch-all",
		"mailbox add --no-password "+anna, "mailbox add --no-password "+bram)
	for _, name := range []string{"office", anna} {
		if err := s.TryInput(officePassword+"\n", "account", "password", name, "--stdin").Err(); err != nil {
			t.Fatal(err)
		}
	}
	return o
}

func (o office) run(commands ...string) {
	for _, command := range commands {
		o.CLI(strings.Fields(command)...)
	}
}

func (o office) send(text string, to ...string) {
	o.t.Helper()
	if err := smtp.SendMail(o.SMTP(), nil, "eva@world.example", to, []byte(text)); err != nil {
		o.t.Fatal(err)
	}
}

// imap runs commands as a user, requires that they succeed, and returns the responses.
func (o office) imap(user string, commands ...string) string {
	o.t.Helper()
	conn, err := net.Dial("tcp", o.Addr("mailbox.imap.listen"))
	if err != nil {
		o.t.Fatal(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(harness.Timeout))
	fmt.Fprintf(conn, "a LOGIN %s %q\r\nb %s\r\nc LOGOUT\r\n", user, officePassword, strings.Join(commands, "\r\nb "))
	all, err := io.ReadAll(conn)
	if strings.Count(string(all), "\r\nb OK") != len(commands) {
		o.t.Fatalf("%q: %s, %v", commands, all, err)
	}
	return string(all)
}

func (o office) expectInbox(user string, n int) {
	o.t.Helper()
	if status := o.imap(user, "STATUS INBOX (MESSAGES)"); !strings.Contains(status, fmt.Sprintf("(MESSAGES %d)", n)) {
		o.t.Errorf("%s should have %d messages in the inbox: %s", user, n, status)
	}
}

// try returns the result of a filter dry run.
func (o office) try(text, to string) (result wire.FilterTestResult) {
	o.t.Helper()
	for trial, err := range o.api.TestFilter(o.t.Context(), strings.NewReader(text), client.FilterTestOptions{To: to}) {
		if result = trial; err != nil {
			o.t.Fatal(err)
		}
	}
	return result
}

// await waits until the catalog gets the given verdicts for anna, bram and the owner.
func (o office) await(when string, want ...string) {
	o.t.Helper()
	harness.Retry(o.t, when, func() error {
		if got := []string{o.try(catalog, anna).Verdict, o.try(catalog, bram).Verdict, o.try(catalog, owner).Verdict}; !slices.Equal(got, want) {
			return fmt.Errorf("verdicts %v, want %v", got, want)
		}
		return nil
	})
}

// moveInWebmail moves all of bram's messages from one special folder to another.
func (o office) moveInWebmail(from, to string) {
	o.t.Helper()
	const login = "bram_office.example"
	m, err := o.api.Mailbox(o.t.Context(), login)
	ids := map[string]int64{}
	for _, f := range m.Folders {
		ids[f.Use] = f.ID
	}
	done, moveErr := o.api.ActOnMail(o.t.Context(), login, ids[from], wire.MailAction{Action: "move", UIDs: []int64{1, 2, 3, 4}, To: ids[to]})
	if err != nil || moveErr != nil || done.Done == 0 {
		o.t.Fatalf("moved %d messages from %s to %s: %v, %v", done.Done, from, to, err, moveErr)
	}
}

func TestMovesIntoAndOutOfJunkTrainOnlyTheirMailbox(t *testing.T) {
	tier.Integration(t)
	o := startOffice(t)
	o.run("account set office --spam reject --certain-spam reject") // moves alone can only tag
	untrained := o.try(catalog, anna).Score
	o.send(catalog, anna, bram, owner)

	o.imap(anna, "SELECT INBOX", "MOVE 1 Junk")
	o.await("anna moves it to Junk", "tag", "accept", "accept")
	if v := o.try(strings.Replace(catalog, "Hello Jan", "Dear Piet", 1), anna).Verdict; v != "tag" {
		t.Errorf("a near-duplicate gets the verdict %s", v)
	}
	o.moveInWebmail("inbox", "junk")
	o.await("bram moves it to Junk", "tag", "tag", "accept")
	o.imap(anna, "SELECT Junk", "COPY 1 INBOX", `STORE 1 +FLAGS (\Deleted)`, "EXPUNGE")
	o.await("anna moves it back", "accept", "tag", "accept")
	o.moveInWebmail("junk", "inbox")
	o.imap("office", "SELECT INBOX", "COPY 1 Junk", `STORE 1 +FLAGS (\Deleted)`, "EXPUNGE")
	o.await("bram moves it back, and the owner moves it to Junk", "accept", "accept", "tag")
	if a, b := o.try(catalog, anna).Score, o.try(catalog, bram).Score; a != untrained || b != untrained {
		t.Errorf("the scores are %v and %v after moving it back, and were %v", a, b, untrained)
	}

	o.imap("office", `CREATE "Deleted Items"`, "SELECT Junk", "COPY 1 Trash", `COPY 1 "Deleted Items"`, `STORE 1 +FLAGS (\Deleted)`, "EXPUNGE")
	o.imap(anna, fmt.Sprintf("APPEND Junk {%d+}\r\n%s", len(catalog), catalog))
	o.moveInWebmail("inbox", "junk") // is trained after the above
	o.await("deleting and uploading do not train", "accept", "tag", "tag")

	o.send(catalog, anna, bram, owner)
	if header := o.imap("office", "SELECT Junk", "FETCH 1:* BODY[HEADER]"); !strings.Contains(header, "verdict=tag") {
		t.Errorf("the next copy is not in Junk: %s", header)
	}
	o.run("mailbox remove --purge "+bram, "mailbox add --no-password "+bram)
	o.await("another user gets the address", "accept", "accept", "tag")
}

func TestMovingTaggedMailOutOfJunkTrainsItAsWanted(t *testing.T) {
	tier.Integration(t)
	o := startOffice(t)
	o.run("account set office --spam tag --certain-spam tag --subject SPAM:")
	if err := o.TryInput(catalog, "filter", "train", "--spam", "--account", "office", "-").Err(); err != nil {
		t.Fatal(err)
	}
	o.send(catalog, anna)
	if header := o.imap(anna, "SELECT Junk", "FETCH 1 BODY[HEADER]", "MOVE 1 Archive"); !strings.Contains(header, "Subject: SPAM: Garden") {
		t.Errorf("the subject has no prefix: %s", header)
	}
	o.await("anna moves it out of Junk", "accept", "tag", "tag")
	if score := o.try(catalog, anna).Score; score > 0 {
		t.Errorf("the score is %v, so the next copy is not recognized exactly", score)
	}
	o.imap(anna, "SELECT Archive", "MOVE 1 Junk")
	o.await("anna moves it back", "tag", "tag", "tag")
	if a, b := o.try(catalog, anna).Score, o.try(catalog, bram).Score; a != b {
		t.Errorf("anna's score is %v and bram's %v", a, b)
	}
}

func TestMovesOfUnfilteredMailAndBlockedFilesDoNotTrain(t *testing.T) {
	tier.Integration(t)
	o := startOffice(t)
	program := "From: eva@world.example\r\nSubject: Setup\r\nMIME-Version: 1.0\r\nContent-Type: application/octet-stream; name=setup.exe\r\n\r\nMZ\r\n"
	before := o.try(program, anna)
	o.send(program, anna)
	o.run("quarantine release ALL")
	o.imap(anna, "SELECT INBOX", "MOVE 1 Junk")

	o.run("account set office --filtered=false")
	o.send(catalog, anna, bram)
	o.imap(anna, "SELECT INBOX", "MOVE 1 Junk")
	o.run("account set office --filtered")
	o.moveInWebmail("inbox", "junk") // is trained after the above
	o.await("only bram's move trains", "accept", "tag", "accept")
	if after := o.try(program, anna); before.Verdict != "quarantine" || after.Score != before.Score {
		t.Errorf("the program got %s at %v, and now gets %v", before.Verdict, before.Score, after.Score)
	}
}

func TestRestoringJunkThroughTrashUndoesTraining(t *testing.T) {
	tier.Integration(t)
	o := startOffice(t)
	untrained := o.try(catalog, anna).Score
	o.send(catalog, anna)
	o.imap(anna, "SELECT INBOX", "MOVE 1 Junk")
	o.await("anna moves it to Junk", "tag", "accept", "accept")
	o.imap(anna, "SELECT Junk", "MOVE 1 Trash", "SELECT Trash", "MOVE 1 INBOX")
	o.await("anna restores it", "accept", "accept", "accept")
	o.imap(anna, "SELECT INBOX", "MOVE 1 Trash", "SELECT Trash", "MOVE 1 INBOX")
	if score := o.try(catalog, anna).Score; score != untrained {
		t.Errorf("the score is %v, and was %v", score, untrained)
	}
}

func TestMovesAffectNeitherOtherBouncesNorSharedForwards(t *testing.T) {
	tier.Integration(t)
	o := startOffice(t)
	bounce := func(to string) {
		text := strings.Replace(catalog, "Hello Jan,", "Delivery to "+to+" failed:", 1)
		if err := smtp.SendMail(o.SMTP(), nil, "", []string{anna}, []byte(text)); err != nil {
			t.Fatal(err)
		}
	}
	bounce("a@world.example")
	o.send(catalog, anna)
	o.imap(anna, "SELECT INBOX", "MOVE 1:2 Junk")
	o.await("anna moves both to Junk", "tag", "accept", "accept")
	bounce("a@world.example")
	o.expectInbox(anna, 0)
	bounce("b@world.example")
	o.expectInbox(anna, 1)

	o.run("forward add " + anna + " --keep --to " + owner)
	o.send(catalog, anna)
	o.expectInbox("office", 1)
}

func TestMovesApplyToForwardsThatOnlyTheirUserReads(t *testing.T) {
	tier.Integration(t)
	o := startOffice(t)
	o.run("forward add sales@office.example --to "+anna, "forward add billing@office.example --to "+owner,
		"forward add team@office.example --to "+anna+" --to piet@world.example", "account set office --certain-spam tag")
	if err := o.TryInput(catalog, "filter", "train", "--spam", "--account", "office", "-").Err(); err != nil {
		t.Fatal(err)
	}
	o.send(catalog, anna)
	o.imap(anna, "SELECT Junk", "MOVE 1 INBOX")
	o.await("anna moves it out of Junk", "accept", "tag", "tag")

	o.send(catalog, anna, "billing@office.example")
	o.expectInbox("office", 0)
	o.send(catalog, "team@office.example")
	o.expectInbox(anna, 2)
	o.send(catalog, "sales@office.example")
	o.expectInbox(anna, 3)
	o.run("forward add " + anna + " --keep --to anna@world.example")
	o.send(catalog, anna)
	o.expectInbox(anna, 4)
}
