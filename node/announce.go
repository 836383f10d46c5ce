package node

import (
	"strings"

	"bsmtpd/delivery/notice"
	"bsmtpd/mail"
)

// newAnnouncer returns the task that notifies customers of new source IPs for pushes.
func (n *Node) newAnnouncer() *notice.Announcer {
	cl := n.cluster
	return &notice.Announcer{Hostname: n.hostname, Directory: cl.Directory, Commit: cl.SendAnnouncement, Expire: cl.ExpireAnnouncements, Now: cl.Now, Log: n.log,
		Contact: func(login mail.Login) notice.Recipients { return n.noticeRouter().Contacts("", login) },
		PortalURL: func() string {
			if url := *n.portalURL.Load(); url != "" {
				return strings.TrimRight(url, "/") + "/my/setup"
			}
			return ""
		}}
}
