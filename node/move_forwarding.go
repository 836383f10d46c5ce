package node

import (
	"bsmtpd/account/move"
	"bsmtpd/mail"
)

// digestEnabled reports whether this cluster sends an account's quarantine digests.
func (n *Node) digestEnabled(login mail.Login) (bool, error) {
	if n.cluster.Directory().IsFrozen(login) {
		return false, nil
	}
	return n.filter.DigestEnabled(login)
}

func (n *Node) moves() move.Reader { return move.Reader{R: n.cluster.Directory().R} }
