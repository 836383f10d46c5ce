package imap

// Exports for tests that need a simulated network. They must be external tests because simtest imports this
// package.
const (
	LoginTimeout       = loginTimeout
	IdlePollInterval   = idlePollInterval
	MaxCommandBytes    = maxCommandBytes
	MaxLoginFailures   = maxLoginFailures
	MaxConcurrentScans = maxConcurrentScans
	ReadTimeout        = readTimeout
	MaxBufferedBytes   = maxBufferedBytes
)

// ScanSlots returns the semaphore that limits concurrent message scans.
func (p *Protocol) ScanSlots() chan struct{} { return p.scanSlots }
