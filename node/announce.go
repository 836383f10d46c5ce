package node

import (
	"strings"

	"bsmtpd/delivery/bounce"
	"bsmtpd/mail"
)

// announcer makes who tells customers from where they will get their mail.
func (n *Node) announcer() *bounce.Announcer {
	cl := n.cluster
	return &bounce.Announcer{Hostname: n.hostname, Rows: cl.Directory, Inform: cl.Inform, Expire: cl.ExpireAnnounced, Now: cl.Now, Log: n.log,
		Contact: func(login mail.Login) bounce.People { return n.places().contacts("", login) },
		Pages: func() string {
			if url := *n.portalURL.Load(); url != "" {
				return strings.TrimRight(url, "/") + "/my/setup"
			}
			return ""
		}}
}
