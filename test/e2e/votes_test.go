package e2e

import (
	"fmt"
	"strings"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// addShop adds a filtered account with the domain LOGIN.example. Its mail waits in a push queue, unless inMailbox is set.
func (o office) addShop(login string, inMailbox bool) {
	o.t.Helper()
	o.run("account add "+login+" --plan paid --filtered --route 127.0.0.1:1", "account set "+login+" --recipients off --greylist off")
	if !inMailbox {
		o.run("domain add " + login + ".example --account " + login)
		return
	}
	o.run("domain add " + login + ".example --account " + login + " --kind catch-all")
	if err := o.TryInput(officePassword+"\n", "account", "password", login, "--stdin").Err(); err != nil {
		o.t.Fatal(err)
	}
}

// awaitTally waits until the latest campaign has the given state and voters, written as in "agreed 3 0".
func (o office) awaitTally(when, want string) {
	o.t.Helper()
	harness.Retry(o.t, when, func() error {
		result, err := o.api.Campaigns(o.t.Context(), "", "", 1)
		got := "none"
		for _, c := range result.Campaigns {
			got = fmt.Sprint(c.State, " ", c.Spam, " ", c.NotSpam)
		}
		if err == nil && got != want {
			err = fmt.Errorf("the campaign is %q, want %q", got, want)
		}
		return err
	})
}

// latestID returns the ID of an account's latest history entry.
func (o office) latestID(login mail.Login) string {
	o.t.Helper()
	for row, err := range o.api.History(o.t.Context(), wire.HistoryFilter{Account: login}, client.Page{}) {
		if err != nil {
			o.t.Fatal(err)
		}
		return row.ID
	}
	o.t.Fatalf("%s has no history", login)
	return ""
}

func (o office) awaitOutput(want string, command ...string) {
	o.t.Helper()
	harness.Retry(o.t, want, func() error {
		if out := o.CLI(command...); !strings.Contains(out, want) {
			return fmt.Errorf("%s prints:\n%s", command, out)
		}
		return nil
	})
}

// Guarantee F23.
func TestThreeCustomersReportsTagNewAndWaitingMail(t *testing.T) {
	tier.Integration(t)
	o := startOffice(t)
	o.addShop("shop", true)
	for _, login := range []string{"north", "south", "jansen"} {
		o.addShop(login, false)
	}
	o.run("user add reseller --role partner", "user assign north reseller", "user assign south reseller")
	o.send(catalog, anna, bram, "info@shop.example", "info@north.example", "info@south.example")
	o.send(catalog, "info@jansen.example")
	id, waiting := o.latestID("north"), o.latestID("jansen")

	o.imap(anna, "SELECT INBOX", "MOVE 1 Junk")
	o.moveInWebmail("inbox", "junk")
	o.run("history report "+id+" --spam --account north", "history report "+id+" --spam --account south")
	o.awaitTally("one customer's mailboxes and one partner's customers report it", "pending 2 0")
	if v := o.try(catalog, "info@jansen.example").Verdict; v != "accept" {
		t.Errorf("two voters cause the verdict %s", v)
	}
	o.imap("shop", "SELECT INBOX", "MOVE 1 Junk")
	o.awaitOutput("spam: north (partner reseller), office, shop, south (partner reseller)", "filter", "votes", "list", "--message", waiting)
	if v := o.try(catalog, "info@jansen.example").Verdict; v != "tag" {
		t.Errorf("three voters cause the verdict %s", v)
	}
	o.awaitOutput("rescanned: tag", "history", "show", waiting)

	o.imap("shop", "SELECT Junk", "MOVE 1 INBOX")
	o.awaitTally("moving untagged mail back only withdraws the vote", "pending 2 0")
	o.awaitOutput("rescanned: accept", "history", "show", waiting)
	o.run("user assign south --none")
	o.awaitTally("a customer leaves the partner", "agreed 3 0")
	o.send(catalog, "info@shop.example")
	o.imap("shop", "SELECT Junk", "MOVE 1 INBOX")
	o.awaitTally("tagged mail is moved out of Junk", "agreed 3 1")

	o.awaitOutput("deleted 2 votes of office", "filter", "votes", "forget", "office")
	o.awaitTally("the operator undoes an account's votes", "pending 2 1")
	o.run("queue remove --account north --yes", "domain remove north.example --yes", "account remove north --yes")
	o.awaitTally("an account is removed", "pending 1 1")
}

func TestOnlyTheReleaseOfSpamVotesForWantedMail(t *testing.T) {
	tier.Integration(t)
	o := startOffice(t)
	o.addShop("jansen", false)
	head, body, _ := strings.Cut(catalog, "\r\n\r\n")
	o.send(head+"\r\nMIME-Version: 1.0\r\nContent-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\n\r\n"+body+
		"--b\r\nContent-Disposition: attachment; filename=catalog.pdf.exe\r\n\r\nMZ\r\n--b--\r\n", "info@jansen.example")
	o.run("quarantine release " + o.latestID("jansen") + " --ham")
	o.awaitTally("a program is released", "none")

	o.run("account set jansen --spam quarantine")
	if err := o.TryInput(catalog, "filter", "train", "--spam", "-").Err(); err != nil {
		t.Fatal(err)
	}
	o.send(catalog, "info@jansen.example")
	o.awaitTally("the operator trains the filter", "none")
	o.run("quarantine release " + o.latestID("jansen") + " --ham")
	o.awaitTally("spam is released", "pending 0 1")
}
