//go:build !bsmtpd_next

package machine

// newer is added to ProtocolVersion. It is nonzero only in test builds; see next.go.
const newer = 0
