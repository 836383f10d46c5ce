package imap

// For the tests that need a simulated network: simtest imports this package.
const (
	LoginTimeout       = loginTimeout
	IdlePollInterval   = idlePollInterval
	MaxCommandBytes    = maxCommandBytes
	MaxLoginFailures   = maxLoginFailures
	MaxConcurrentScans = maxConcurrentScans
	ReadTimeout        = readTimeout
	MaxBufferedBytes   = maxBufferedBytes
)

// ScanSlots has a value for each turn that is taken.
func (p *Protocol) ScanSlots() chan struct{} { return p.scanSlots }
