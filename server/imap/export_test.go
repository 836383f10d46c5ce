package imap

// For the tests that need a simulated network: simtest imports this package.
const (
	LoginWithin  = loginWithin
	LookEvery    = lookEvery
	MaxCommand   = maxCommand
	MaxLogins    = maxLogins
	MaxSearching = maxSearching
	ReadLimit    = readLimit
	SmallText    = smallText
)

// Searching has a value for each turn that is taken.
func (p *Protocol) Searching() chan struct{} { return p.searching }
