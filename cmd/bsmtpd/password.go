package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
)

// passwordFlags say where a password comes from.
type passwordFlags struct {
	generate, stdin, remove, scram, atrn, show, dryRun bool
	hash, file                                         string
}

func accountPassword(a *app) *cobra.Command {
	var f passwordFlags
	c := &cobra.Command{
		Use:   "password LOGIN | --import FILE",
		Short: "Set or import account passwords",
		Long: `Set the password that a customer's mail client logs in with. Without flags, you are
prompted for it. It is stored as a hash and takes effect immediately on all nodes.

For the customer's mail servers, prefer one SMTP AUTH login per server (see
"bsmtpd relay server add"). --atrn generates a separate secret that is valid only for
fetching mail with ATRN.

--import reads password hashes from another system, so that customers keep their
passwords. It accepts a shadow file, an htpasswd file, a Dovecot passwd-file, or a table
with the columns login (the account name) and hash (its password hash). Supported hashes
are bcrypt, crypt(3) ($1$, $5$, $6$), argon2 and the LDAP schemes such as {SSHA}. {PLAIN}
marks a plaintext password. If two lines refer to the same account, neither is imported.`,
		Example: `  bsmtpd account password jansen
  bsmtpd account password jansen --generate
  pwgen 16 1 | bsmtpd account password jansen --stdin
  bsmtpd account password --import /etc/dovecot/users --dry-run`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			if err := f.check(args); err != nil {
				return err
			}
			if f.file != "" {
				return a.importPasswords(c, f.file, f.dryRun)
			}
			login, cl, err := a.customer(args[0])
			if err != nil {
				return err
			}
			switch {
			case f.show:
				return a.showPasswords(c.Context(), cl, login)
			case f.remove:
				if err := cl.RemovePassword(c.Context(), login, f.atrn); err != nil {
					return err
				}
				return a.say(map[string]string{"removed": string(login)}, "password removed; account %s can no longer log in with it", login)
			}
			want := wire.SetPassword{Hash: f.hash, Scram: f.scram, ATRN: f.atrn}
			if !f.generate && !f.atrn && f.hash == "" {
				if want.Password, err = a.askSecret("password for account "+string(login), f.stdin); err != nil {
					return err
				}
			}
			set, err := cl.SetPassword(c.Context(), login, "", want)
			if err != nil {
				return err
			}
			if f.atrn {
				return a.sayPassword(set, "ATRN secret set for account "+string(login)+"; the account password is unchanged")
			}
			return a.sayPassword(set, "password set for account "+string(login))
		},
	}
	s := c.Flags()
	s.BoolVar(&f.generate, "generate", false, "generate a password and print it")
	s.BoolVar(&f.stdin, "stdin", false, "read the password from the first line of standard input")
	s.StringVar(&f.hash, "hash", "", "set a password hash from another system, such as '$6$...' or '{SSHA}...'")
	s.BoolVar(&f.remove, "remove", false, "remove the password")
	s.BoolVar(&f.show, "show", false, "show which passwords are set, and since when")
	s.BoolVar(&f.scram, "scram", false, "also enable SCRAM-SHA-256 for this password")
	s.BoolVar(&f.atrn, "atrn", false, "generate the ATRN secret, or delete it with --remove; the account password is unchanged")
	s.StringVar(&f.file, "import", "", "import passwords from this file (- for standard input)")
	s.BoolVarP(&f.dryRun, "dry-run", "n", false, "with --import, show the changes without applying them")
	return c
}

// check wants one way to say a password.
func (f *passwordFlags) check(args []string) error {
	ways := 0
	for _, said := range []bool{f.generate, f.stdin, f.hash != "", f.remove, f.show, f.file != ""} {
		if said {
			ways++
		}
	}
	switch {
	case ways > 1:
		return usagef("--generate, --stdin, --hash, --remove, --show and --import are mutually exclusive")
	case f.file != "" && len(args) > 0:
		return usagef("--import reads the logins from the file; omit %s", args[0])
	case f.file == "" && len(args) == 0:
		return usagef("specify the account's LOGIN")
	case f.file == "" && f.dryRun:
		return usagef("--dry-run requires --import")
	case f.atrn && (f.stdin || f.hash != "" || f.scram || f.file != ""):
		return usagef("the ATRN secret is always generated; --atrn cannot be combined with --stdin, --hash, --scram or --import")
	case f.scram && (f.hash != "" || f.file != ""):
		return usagef("--scram requires the plaintext password, not a hash")
	}
	return nil
}

// sayPassword tells that one is set, and the one that was made up. Alone on its line it can be piped.
func (a *app) sayPassword(set wire.NewPassword, done string) error {
	if a.json() {
		return a.line(set)
	}
	if set.Secret == "" {
		return a.say(set, "%s", done)
	}
	a.note("%s; log in as %s with this password, which is shown only once:", done, set.Name)
	return a.say(set, "%s", set.Secret)
}

func (a *app) showPasswords(ctx context.Context, cl *client.Client, login mail.Login) error {
	t := a.table("NAME", a.label("PURPOSE", "FOR"), a.label("SCHEME", "FORM"), "SET", "BY")
	n := 0
	for p, err := range cl.Passwords(ctx, login) {
		if err != nil {
			return err
		}
		if n++; a.json() {
			if err := a.line(p); err != nil {
				return err
			}
			continue
		}
		if !p.Revoked.IsZero() {
			p.Form = "revoked " + moment(p.Revoked)
		}
		t.row(p.Name, p.For, p.Form, moment(p.Set), p.By)
	}
	if n == 0 {
		return a.nothing("account %s has no password; set one with \"bsmtpd account password %s\"", login, login)
	}
	return t.end()
}

// askSecret reads a new password: twice from a person, who does not see it, or from a pipe.
func (a *app) askSecret(what string, stdin bool) (string, error) {
	if stdin {
		return readSecret(a.in)
	}
	terminal, ok := a.in.(*os.File)
	if !ok || !isTerminal(a.in) {
		return "", usagef("cannot prompt for the password without a terminal; use --stdin or --generate")
	}
	var said [2]string
	for i, prompt := range []string{what + ": ", "retype password: "} {
		var err error
		if said[i], err = a.unseen(terminal, prompt); err != nil {
			return "", err
		}
	}
	if said[0] != said[1] {
		return "", errors.New("the passwords do not match; nothing was changed")
	}
	return said[0], nil
}

// unseen reads a line that the terminal does not show.
func (a *app) unseen(terminal *os.File, prompt string) (string, error) {
	fd := int(terminal.Fd())
	was, err := unix.IoctlGetTermios(fd, unix.TCGETS)
	if err != nil {
		return "", err
	}
	dark := *was
	dark.Lflag = dark.Lflag&^unix.ECHO | unix.ICANON | unix.ISIG
	dark.Iflag |= unix.ICRNL
	fmt.Fprint(a.err, prompt)
	if err := unix.IoctlSetTermios(fd, unix.TCSETS, &dark); err != nil {
		return "", err
	}
	defer func() {
		unix.IoctlSetTermios(fd, unix.TCSETS, was)
		fmt.Fprintln(a.err)
	}()
	return readSecret(byteByByte{terminal})
}

// byteByByte leaves what follows a line to the next who reads.
type byteByByte struct{ r io.Reader }

func (b byteByByte) Read(p []byte) (int, error) { return b.r.Read(p[:min(1, len(p))]) }

func readSecret(in io.Reader) (string, error) {
	line, err := bufio.NewReaderSize(io.LimitReader(in, 4096), 16).ReadString('\n')
	line = textfile.Letters(strings.TrimRight(line, "\r\n"))
	if err != nil && !errors.Is(err, io.EOF) {
		return "", err
	}
	if line == "" {
		return "", errors.New("the password is empty; nothing was changed")
	}
	return line, nil
}

func (a *app) importPasswords(c *cobra.Command, name string, dryRun bool) error {
	in, err := a.open(name)
	if err != nil {
		return err
	}
	defer in.Close()
	if name == "-" {
		name = "stdin"
	}
	kind := fileKind{what: "password", call: func(cl *client.Client, ctx context.Context, file io.Reader, _, name string, dryRun bool, told func(wire.Progress)) (wire.Progress, error) {
		return cl.ImportPasswords(ctx, file, name, dryRun, told)
	}}
	return a.importFile(c, kind, "", name, in, dryRun)
}
