package notice

import (
	"fmt"
	"net/url"

	"bsmtpd/delivery/mailgen"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// PortalComposer writes letters with a link by which somebody can log in.
type PortalComposer struct {
	Hostname string
	Now      func() mail.Time
}

// LoginLink is one to who asked for it. The link shows a page, on which a button logs him in: programs
// that look at all links of a letter use up nothing.
func (c *PortalComposer) LoginLink(rcpts Recipients, link, minutes string) (spool.Enqueue, []byte, error) {
	locale := rcpts.Locale
	if !locale.Valid() {
		locale = mailgen.English
	}
	now := c.Now()
	portalHost := c.Hostname
	if u, err := url.Parse(link); err == nil && u.Host != "" { // whoever gets it knows the pages, and no node
		portalHost = u.Hostname()
	}
	text := &mailgen.Text{Catalog: catalogs[locale], Host: c.Hostname, Placeholders: []string{"{minutes}", minutes, "{place}", portalHost}}
	subject, err := text.Sentence("subject-link")
	if err == nil {
		err = text.Add(0, "link-intro")
	}
	if err != nil {
		return spool.Enqueue{}, nil, err
	}
	text.BlankLine()
	text.Body.WriteString(link + crlf) // on a line of its own, however long
	text.BlankLine()
	if err := text.Add(0, "link-not-you"); err != nil {
		return spool.Enqueue{}, nil, err
	}
	body := buildMessage(text, locale, rcpts, subject, fmt.Sprintf("<link.%s@%s>", mail.ID(now), c.Hostname), now)
	return enqueueCommand(rcpts, body), body, nil
}

// LinkWithheld returns the notice that is sent instead of a login link if others could read mail to the contact address.
func (c *PortalComposer) LinkWithheld(rcpts Recipients, login mail.Login) (spool.Enqueue, []byte, error) {
	locale := rcpts.Locale
	if !locale.Valid() {
		locale = mailgen.English
	}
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
