package main

import (
	"context"
	"errors"
	"fmt"
	"net/smtp"
	"net/textproto"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/test/harness"
)

// provider is the server of a replay. Mail arrives by SMTP, and is reported from the history.
type provider struct{ *instance }

// startProvider starts a server on which each login has a filtered account with the domain LOGIN.example. Mail goes to
// mailboxes, so that no rescan changes a verdict. The caller must call stop, even after an error.
func (s *servers) startProvider(ctx context.Context, binary string, logins []mail.Login) (*provider, error) {
	if err := s.prepare(); err != nil {
		return nil, err
	}
	in, err := s.startInstance(binary, "provider", harness.Settings{"filter.message_rate_limit": 0, "filter.connection_rate_limit": 0})
	if err != nil {
		return nil, err
	}
	for _, login := range logins {
		err := in.run(ctx, fmt.Sprintf("account add %s --plan paid --filtered --quota 10G", login),
			fmt.Sprintf("domain add %s.example --account %s --kind catch-all", login, login))
		if err != nil {
			return nil, err
		}
	}
	return &provider{in}, in.run(ctx, "account set "+control+" --shared-votes off")
}

var errRefused = errors.New("the message was rejected")

// send delivers a message to the accounts, and returns its ID and for whom it was tagged or quarantined. The first
// account must be control.
func (p *provider) send(ctx context.Context, msg []byte, logins []mail.Login) (id string, flagged map[mail.Login]bool, err error) {
	var to []string
	for _, login := range logins {
		to = append(to, "info@"+string(login)+".example")
	}
	err = p.submit(to, msg)
	if reply := (*textproto.Error)(nil); errors.As(err, &reply) && reply.Code >= 500 {
		return "", nil, errRefused
	}
	if err != nil {
		return "", nil, err
	}
	for latest, err := range p.api.History(ctx, wire.HistoryFilter{Account: control}, client.Page{Limit: 1}) {
		if err != nil {
			return "", nil, err
		}
		id = latest.ID
		break
	}
	history, err := p.api.MessageHistory(ctx, id)
	if err != nil {
		return "", nil, err
	}
	flagged = map[mail.Login]bool{}
	for _, row := range history.Rows {
		flagged[row.Account] = row.Verdict != "accept"
	}
	if len(flagged) != len(logins) {
		return "", nil, fmt.Errorf("the history lists %d of %d recipients", len(flagged), len(logins))
	}
	return id, flagged, nil
}

// submit is like smtp.SendMail, but with a valid HELO name and without TLS.
func (p *provider) submit(to []string, msg []byte) error {
	c, err := smtp.Dial(p.process.Addr("smtpd.listen"))
	if err != nil {
		return err
	}
	defer c.Close()
	if err := c.Hello(heloName); err != nil {
		return fmt.Errorf("before DATA: %v", err)
	}
	return transfer(c, envelopeSender, to, msg)
}

// transfer sends one message on a connection.
func transfer(c *smtp.Client, from string, to []string, msg []byte) error {
	err := c.Mail(from)
	for _, address := range to {
		err = errors.Join(err, c.Rcpt(address))
	}
	if err != nil {
		return fmt.Errorf("before DATA: %v", err) // not a verdict on the message
	}
	w, err := c.Data()
	if err != nil {
		return err
	}
	if _, err := w.Write(msg); err != nil {
		return err
	}
	return w.Close()
}

// report labels a message for an account. counted is false if the server takes no such report on it, as for a bounce.
func (p *provider) report(ctx context.Context, id string, login mail.Login, label string) (counted bool, err error) {
	_, err = p.api.ReportHistory(ctx, id, wire.SpamReport{As: label, Account: login})
	if code := mail.CodeOf(err); code == mail.CodeNotReportable || code == mail.CodeNoSpamVerdict {
		return false, nil
	}
	return err == nil, err
}
