package users

// SupportVersion is the protocol version that introduces the role Support.
const SupportVersion = 25

// MinProtocol returns the protocol version that the command's fields need, or 0 if any will do.
func (c Put) MinProtocol() int {
	if c.Role == Support {
		return SupportVersion
	}
	return 0
}

// WithoutSupportRole returns the command for nodes that lack the role Support. A single sign-on user with that role
// gets the help desk's rights instead, which are a part of theirs.
func (c StartSession) WithoutSupportRole() StartSession {
	if c.Session.Role == Support {
		c.Session.Role = Helpdesk
	}
	return c
}
