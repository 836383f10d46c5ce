package smtpd

import (
	"reflect"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/account/recipient"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

func TestAGroupIsConfirmedUnderItsOwnAddress(t *testing.T) {
	team := mail.Recipient{Address: "team@a.example", Notify: mail.NotifySuccess | mail.NotifyFailure}
	pushed := mail.Recipient{Address: "info@b.example", Notify: mail.NotifySuccess}
	members := &relay.Expansion{Targets: []relay.Target{{To: "home@else.example"},
		{To: "anna@a.example", Destination: directory.Destination{Kind: directory.Mailbox, Account: &directory.Account{Login: "anna"}}}}}
	tx := transaction{to: []mail.Recipient{team, pushed, {Address: "piet@a.example"}},
		queues:   []spool.QueueName{"mailbox/a", "account/b", "mailbox/piet"},
		forwards: map[mail.Address]*forwardPlan{team.Address: {Result: recipient.Result{Address: team.Address, Expansion: members}}}}
	if got := tx.confirmations(); got != nil {
		t.Errorf("a foreign sender gets %+v", got)
	}
	tx.senderAccount = "c"
	want := []spool.Confirmation{{To: team, Mailboxes: []spool.QueueName{"mailbox/anna"}}}
	if got := tx.confirmations(); !reflect.DeepEqual(got, want) {
		t.Errorf("confirmations %+v", got)
	}
	for _, d := range tx.forwards[team.Address].Deliveries(team) {
		if d.To.Notify != mail.NotifyFailure {
			t.Errorf("a success DSN would name the member %+v", d.To)
		}
	}
}
