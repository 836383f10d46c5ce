package node

import (
	"bsmtpd/cluster/datadir"
	"bsmtpd/host"
	"bsmtpd/node/config"
)

// Report is what Verify found.
type Report = datadir.Report

// Verify looks at every byte of a stopped node's data directory and changes
// nothing: see datadir.Verify.
func Verify(h host.Host, c config.Node, progress func(what string, done int64)) (*Report, error) {
	given, err := givenKeys(h, c)
	if err != nil {
		return nil, err
	}
	return datadir.Verify(inData(h, c), c.DataDir, c.Name, given, progress)
}
