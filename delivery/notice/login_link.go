package notice

import (
	"fmt"
	"net/url"

	"bsmtpd/delivery/mailgen"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// PortalComposer composes the portal's mail: login links and order notices.
type PortalComposer struct {
	Hostname string
	Now      func() mail.Time
}

// LoginLink composes the message for a user who requested a login link. The link opens a page with a login button,
// so scanners that fetch every link in a message do not use it up.
func (c *PortalComposer) LoginLink(rcpts Recipients, link, minutes string) (spool.Enqueue, []byte, error) {
	locale := rcpts.locale()
	now := c.Now()
	portalHost := c.Hostname
	if u, err := url.Parse(link); err == nil && u.Host != "" { // users recognize the portal's hostname, not the node's
		portalHost = u.Hostname()
	}
	text := &mailgen.Text{Catalog: catalogs[locale], Host: c.Hostname, Placeholders: []string{"{minutes}", minutes, "{site}", portalHost}}
	subject, err := text.Sentence("subject-link")
	if err == nil {
		err = text.Add(0, "link-intro")
	}
	if err != nil {
		return spool.Enqueue{}, nil, err
	}
	text.BlankLine()
	text.Body.WriteString(link + crlf) // URLs are never wrapped
	text.BlankLine()
	if err := text.Add(0, "link-not-you"); err != nil {
		return spool.Enqueue{}, nil, err
	}
	body := buildMessage(text, locale, rcpts, subject, fmt.Sprintf("<link.%s@%s>", mail.ID(now), c.Hostname), now)
	return enqueueCommand(rcpts, body), body, nil
}

// LinkWithheld returns the notice that is sent instead of a login link if others could read mail to the contact address.
func (c *PortalComposer) LinkWithheld(rcpts Recipients, login mail.Login) (spool.Enqueue, []byte, error) {
	locale := rcpts.locale()
	text := &mailgen.Text{Catalog: catalogs[locale], Host: c.Hostname, Account: string(login)}
	subject, err := text.Sentence("subject-link-withheld")
	if err != nil {
		return spool.Enqueue{}, nil, err
	}
	for _, paragraph := range []string{"link-withheld-why", "link-withheld-remedy"} {
		if err := text.Add(0, paragraph); err != nil {
			return spool.Enqueue{}, nil, err
		}
		text.BlankLine()
	}
	now := c.Now()
	body := buildMessage(text, locale, rcpts, subject, fmt.Sprintf("<link.%s@%s>", mail.ID(now), c.Hostname), now)
	return enqueueCommand(rcpts, body), body, nil
}
