package housekeeping

import (
	"context"

	"bsmtpd/account/relay"
	"bsmtpd/cluster"
	"bsmtpd/filter/policy"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/internal/keyring"
	"bsmtpd/mail"
)

// KeyRotator replaces the secrets that the cluster generates for itself when they get old.
type KeyRotator struct {
	Cluster *cluster.Node
	Host    host.Host
}

// RotateFilterKey rotates the key that signs the filter's summary header, if it is due.
func (r KeyRotator) RotateFilterKey(ctx context.Context) error {
	keys, err := r.Cluster.Policy().Keys()
	return r.rotateIfDue(keys, err, "filter key", func(c keyring.Put) error { _, err := command.Propose(ctx, r.Cluster, policy.PutKey(c)); return err })
}

// RotateSRSKey rotates the key that signs the SRS sender addresses of forwarded mail, if it is due.
func (r KeyRotator) RotateSRSKey(ctx context.Context) error {
	keys, err := r.Cluster.Relay().Keys()
	return r.rotateIfDue(keys, err, "forward key", func(c keyring.Put) error { _, err := command.Propose(ctx, r.Cluster, relay.PutSRSKey(c)); return err })
}

// rotateIfDue generates a key and passes it to put if keys is due for rotation. err is the error from reading keys.
func (r KeyRotator) rotateIfDue(keys []keyring.Key, err error, purpose string, put func(keyring.Put) error) error {
	prev, due := keyring.NextRotation(keys, r.Cluster.Now())
	if err != nil || !due {
		return err
	}
	c := keyring.Put{Secret: make([]byte, 32), PrevNumber: prev}
	rng := r.Host.Rand(purpose)
	for i := range c.Secret {
		c.Secret[i] = byte(rng.Uint32())
	}
	if err = put(c); mail.KindOf(err) == mail.Conflict { // another leader rotated first
		return nil
	}
	return err
}
