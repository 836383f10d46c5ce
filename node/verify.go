package node

import (
	"time"

	"bsmtpd/cluster/datadir"
	"bsmtpd/cluster/keysource"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/node/config"
)

// Report is the result of Verify.
type Report = datadir.Report

// Verify checks every byte of a stopped node's data directory without modifying it; see datadir.Verify.
func Verify(h host.Host, c config.Node, progress func(phase string, done int64)) (*Report, error) {
	keyring, err := keysource.Load(h, keyConfig(c))
	if err != nil {
		return nil, err
	}
	return datadir.Verify(withDataDirOwner(h, c), c.DataDir, c.Name, keyring, progress)
}

// SalvageResult is the result of Salvage.
type SalvageResult = datadir.SalvageResult

// Salvage copies everything readable from a stopped node's data directory into a new one: see datadir.Salvage.
func Salvage(h host.Host, c config.Node, to string, progress func(phase string, done int64)) (*SalvageResult, error) {
	keyring, err := keysource.LoadDurable(h, keyConfig(c))
	if err != nil {
		return nil, err
	}
	h = withDataDirOwner(h, c)
	h.FS = host.InheritOwner(h.FS, to)
	return datadir.Salvage(h, datadir.SalvageOptions{From: c.DataDir, To: to, Node: c.Name, Now: mail.At(time.Now()), Keyring: keyring, Progress: progress})
}
