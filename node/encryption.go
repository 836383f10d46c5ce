package node

import (
	"errors"
	"fmt"

	"bsmtpd/api/wire"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/disk/keysource"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/node/clusteradmin"
	"bsmtpd/node/config"
)

// NewKey generates a key for encryption at rest, and returns its name and its line for the key file.
func NewKey(h host.Host) (name, line string) {
	key, line := atrest.NewKey(host.RandReader(h.Rand("operator's key")))
	return key.Name(), line
}

// CheckKey verifies that the configured key can be loaded and unlocks the data directory.
func CheckKey(h host.Host, c config.Node) error { return keysource.Check(h, keyConfig(c)) }

func keyConfig(c config.Node) keysource.Config {
	e := c.Encryption
	return keysource.Config{DataDir: c.DataDir, KeyFile: e.KeyFile, KeyCommand: e.KeyCommand, DecryptOnly: e.Off}
}

// rotateKey handles an operator's API request to rotate the encryption key.
func (n *Node) rotateKey() (wire.Encryption, error) {
	if err := n.keySource.Reload(true); err != nil {
		return wire.Encryption{}, fmt.Errorf("key rotation failed: %w", err)
	}
	return wire.Encryption(n.cluster.Encryption()), nil
}

func (n *Node) encryptionStatus() *wire.Encryption {
	return clusteradmin.EncryptionToWire(n.cluster.Encryption())
}

// hostWithTempFS returns the host for a service that buffers large messages in temporary files in dir.
func (n *Node) hostWithTempFS(dir string) host.Host {
	h := n.opts.Host
	h.FS = n.cluster.TempFS(dir)
	return h
}

// reloadKeyConfig reads the key settings that the next start would use.
func (o *Options) reloadKeyConfig() (keysource.Config, error) {
	c := o.Config.Node
	if o.Source.FS != nil {
		next, err := config.Load(o.Source)
		if err == nil {
			err = host.CheckSandboxAccess(o.Host.FS, next.Node.Encryption.KeyFile)
		}
		if errors.Is(err, host.ErrOutsideSandbox) {
			return keysource.Config{}, mail.Fail(mail.Conflict, err.Error())
		}
		if err != nil {
			return keysource.Config{}, mail.Fail(mail.Conflict, "cannot determine the key for the next start because the configuration is invalid: "+err.Error())
		}
		c.Encryption = next.Node.Encryption
	}
	return keyConfig(c), nil
}
