package node

import (
	"bsmtpd/delivery/notice"
	"bsmtpd/mail"
)

// newAnnouncer returns the task that notifies customers of new source IPs for pushes.
func (n *Node) newAnnouncer() *notice.Announcer {
	cl := n.cluster
	return &notice.Announcer{Base: n.noticeBase(), Directory: cl.Directory, Commit: cl.SendAnnouncement, Expire: cl.ExpireAnnouncements,
		Contact: func(login mail.Login) notice.Recipients { return n.noticeRouter().Contacts("", login) }}
}
