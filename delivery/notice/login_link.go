package notice

import (
	"net/url"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// LoginLink composes the message for a user who requested a login link. The link opens a page with a login button,
// so scanners that fetch every link in a message do not use it up.
func (c Composer) LoginLink(rcpts Recipients, link, minutes string) (spool.Enqueue, []byte, error) {
	d := c.newDraft(rcpts)
	d.Set("minutes", minutes)
	d.Set("site", c.Hostname)
	if u, err := url.Parse(link); err == nil && u.Host != "" { // users recognize the portal's hostname, not the node's
		d.Set("site", u.Hostname())
	}
	d.Section("link-intro")
	d.Link(link)
	d.Section("link-not-you")
	return d.finish("link", "link").encode()
}

// LinkWithheld returns the notice that is sent instead of a login link if others could read mail to the contact address.
func (c Composer) LinkWithheld(rcpts Recipients, login mail.Login) (spool.Enqueue, []byte, error) {
	d := c.newDraft(rcpts)
	d.Set("account", string(login))
	d.Sections("link-withheld-why", "link-withheld-remedy")
	d.BlankLine()
	return d.finish("link-withheld", "link").encode()
}
