package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/cluster"
	"bsmtpd/cluster/atrest"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/node/config"
)

// This file finds the operator's key, and sees to it that the next start will find it, too.

// How often it is looked whether the key in use is still given.
const (
	keyFileLook     = 15 * time.Second
	keyCommandLook  = 15 * time.Minute
	keyCommandAgain = time.Minute // while something is wrong
)

// NewKey draws a key, and gives its name and its line for a file.
func NewKey(h host.Host) (name, line string) {
	key, line := atrest.NewKey(host.Bytes(h.Rand("operator's key")))
	return key.Name(), line
}

// CheckKey says what is wrong with the key that the settings name, also for the data directory that they name.
func CheckKey(h host.Host, c config.Node) error {
	given, err := lastingKeys(h, c)
	if err != nil {
		return err
	}
	// Who checks may not be able to read the data directory, or it is on another machine.
	if _, err := atrest.Unlock(h.FS, c.DataDir, given, h.Rand("at-rest")); mail.KindOf(err) == mail.Denied {
		return err
	}
	return nil
}

// givenKeys reads the file, or runs the command.
func givenKeys(h host.Host, c config.Node) (given atrest.Given, err error) {
	var text []byte
	given.Off = c.Encryption.Off
	switch e := c.Encryption; {
	case e.KeyFile != "":
		given.From = "node.encryption.key_file " + e.KeyFile
		if host.Within(c.DataDir, e.KeyFile) {
			err = errors.New("the key file is inside the data directory, so any copy of the data includes the key; move it, preferably to another disk")
		} else {
			text, err = host.ReadFile(h.FS, e.KeyFile, atrest.MaxText)
		}
	case e.KeyCommand != "":
		given.From = "node.encryption.key_command"
		text, err = h.KeyCommand(e.KeyCommand)
	default:
		return given, nil
	}
	if err == nil {
		given.Keys, err = atrest.Parse(text)
	}
	if err != nil {
		return given, mail.Fail(mail.Conflict, fmt.Sprintf("%s: %v", given.From, err))
	}
	return given, nil
}

// lastingKeys is givenKeys for who may encrypt with the first: that one is given again, also after a power cut.
func lastingKeys(h host.Host, c config.Node) (atrest.Given, error) {
	first, err := givenKeys(h, c)
	if err != nil || len(first.Keys) == 0 {
		return first, err
	}
	if name := c.Encryption.KeyFile; name != "" {
		if err := syncKeyFile(h.FS, name); err != nil {
			return first, fmt.Errorf("cannot sync %s to disk: %w", first.From, err)
		}
	}
	again, err := givenKeys(h, c)
	if err == nil && !slices.Equal(first.Keys, again.Keys) {
		err = mail.Fail(mail.Conflict, first.From+" returns a different key each time, so mail would be unreadable after a restart: generate one key, store it and always return it")
	}
	return again, err
}

// syncKeyFile does what no editor does. A file system that cannot has nothing to lose.
func syncKeyFile(files host.FS, name string) error {
	f, err := files.Open(name)
	if err != nil {
		return err
	}
	for _, err := range []error{f.Sync(), f.Close(), host.SyncDir(files, files.PathDir(name))} {
		if err != nil && !errors.Is(err, syscall.EINVAL) && !errors.Is(err, syscall.EROFS) && !errors.Is(err, errors.ErrUnsupported) && !errors.Is(err, fs.ErrPermission) {
			return err
		}
	}
	return nil
}

// keySource is what a running node knows of where its key comes from.
type keySource struct {
	turn     chan struct{}               // 1 deep: holds a token while it is asked, and the answer is used
	settings atomic.Pointer[config.Node] // as they were read last
	changed  chan struct{}               // 1 deep: they were
	warning  atomic.Pointer[string]
}

func (k *keySource) begin(c config.Node) {
	k.turn, k.changed = make(chan struct{}, 1), make(chan struct{}, 1)
	k.settings.Store(&c)
}

// followKey does what the settings ask for that the next start would read; anew: it is to be an exchange in any case.
func (n *Node) followKey(anew bool) error {
	k := &n.keySource
	k.turn <- struct{}{}
	defer func() { <-k.turn }()
	c := n.opts.Config.Node
	if n.opts.Source.FS != nil {
		next, err := config.Load(n.opts.Source)
		if err == nil {
			err = host.Outside(n.opts.Host.FS, next.Node.Encryption.KeyFile)
		}
		if errors.Is(err, host.ErrOutside) {
			return mail.Fail(mail.Conflict, err.Error())
		}
		if err != nil {
			return mail.Fail(mail.Conflict, "cannot determine the key for the next start because the configuration is invalid: "+err.Error())
		}
		c.Encryption = next.Node.Encryption
	}
	k.settings.Store(&c)
	select {
	case k.changed <- struct{}{}:
	default:
	}
	given, err := lastingKeys(n.opts.Host, c)
	defer n.judgeKeys(given, err)
	switch {
	case err != nil:
		return err
	case anew && given.Off:
		return mail.Fail(mail.Conflict, "node.encryption.off is set; remove it first")
	case anew && !given.On():
		return mail.Fail(mail.Conflict, `no key is configured: create one with "bsmtpd key new FILE" and set node.encryption.key_file`)
	}
	return n.cluster.FollowKey(given, anew)
}

// exchangeKey is the operator's call.
func (n *Node) exchangeKey() (wire.Encryption, error) {
	if err := n.followKey(true); err != nil {
		return wire.Encryption{}, fmt.Errorf("key rotation failed: %w", err)
	}
	return wire.Encryption(n.cluster.Encryption()), nil
}

// watchKey asks the file or the command from time to time, and changes nothing.
func (n *Node) watchKey(ctx context.Context) error {
	k := &n.keySource
	for {
		var due <-chan time.Time
		if c := k.settings.Load(); c.Encryption.KeyFile != "" {
			due = time.After(keyFileLook)
		} else if c.Encryption.KeyCommand != "" && k.warning.Load() == nil {
			due = time.After(keyCommandLook)
		} else if c.Encryption.KeyCommand != "" {
			due = time.After(keyCommandAgain)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-k.changed:
			continue
		case <-due:
		}
		looked := make(chan struct{})
		go func() { // a stop does not wait for a command
			defer close(looked)
			k.turn <- struct{}{}
			defer func() { <-k.turn }()
			n.judgeKeys(givenKeys(n.opts.Host, *k.settings.Load()))
		}()
		select {
		case <-ctx.Done():
		case <-looked:
		}
	}
}

// judgeKeys notes what the next start would meet.
func (n *Node) judgeKeys(given atrest.Given, err error) {
	var warning string
	switch inUse := n.cluster.Encryption().Key; {
	case err != nil:
		warning = wire.Unstartable + err.Error()
	case inUse != "" && len(given.Keys) == 0:
		warning = wire.Unstartable + fmt.Sprintf("the data directory is encrypted with key %s, but no key is configured; "+
			"restore the setting, and add node.encryption.off if you want to disable encryption", inUse)
	case inUse != "" && !given.Has(inUse):
		warning = wire.Unstartable + fmt.Sprintf(`the data directory is encrypted with key %s, which %s no longer provides; restore the key, or run "bsmtpd key rotate" now`, inUse, given.From)
	case given.On() && given.Keys[0].Name() != inUse:
		warning = fmt.Sprintf(`%s lists key %s first, but it is not active yet; run "bsmtpd key rotate"`, given.From, given.Keys[0].Name())
	default:
		n.keySource.warning.Store(nil)
		return
	}
	if before := n.keySource.warning.Swap(&warning); before == nil || *before != warning {
		n.log.Warn("the at-rest encryption key needs attention", "why", warning)
	}
}

func (k *keySource) warnings() []string {
	if w := k.warning.Load(); w != nil {
		return []string{*w}
	}
	return nil
}

func (n *Node) encryption() *wire.Encryption { return encryptionOf(n.cluster.Encryption()) }

func encryptionOf(e cluster.Encryption) *wire.Encryption {
	if e.Key == "" {
		return nil
	}
	return (*wire.Encryption)(&e)
}

// withScratch is the host for the edge, which keeps large messages in temporary files.
func (n *Node) withScratch(dir string) host.Host {
	h := n.opts.Host
	h.FS = n.cluster.Scratch(dir)
	return h
}
