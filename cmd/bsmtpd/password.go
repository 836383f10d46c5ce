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
		Short: "set what a customer logs in with",
		Long: `Set the password with which a customer's mail program logs in. Without a flag you are
asked for it. It is kept so that nobody can read it, and counts at once on all nodes.

His mail servers had better have sending accounts, each with a secret of its own: see
"bsmtpd relay server add". --atrn makes up the secret by which his server collects mail
by ATRN; it is good for nothing else.

--import reads the passwords of another system, in the form in which it kept them: a
shadow file, one of htpasswd, Dovecot's passwd-file, or a table with the columns login
and hash. Hashes by bcrypt, crypt(3) ($1$, $5$, $6$), argon2 and those of LDAP ({SSHA}
and so on) are taken; {PLAIN} marks a password in clear. Customers keep their passwords.
An account has one password: if two lines are for the same account, neither is imported.`,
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
				return a.say(map[string]string{"removed": string(login)}, "account %s cannot log in with it any more", login)
			}
			want := wire.SetPassword{Hash: f.hash, Scram: f.scram, ATRN: f.atrn}
			if !f.generate && !f.atrn && f.hash == "" {
				if want.Password, err = a.askSecret("password of account "+string(login), f.stdin); err != nil {
					return err
				}
			}
			set, err := cl.SetPassword(c.Context(), login, "", want)
			if err != nil {
				return err
			}
			if f.atrn {
				return a.sayPassword(set, "the secret by which the server of account "+string(login)+" collects mail (ATRN) is set, and its password is as before")
			}
			return a.sayPassword(set, "the password of account "+string(login)+" is set")
		},
	}
	s := c.Flags()
	s.BoolVar(&f.generate, "generate", false, "make one up, and print it")
	s.BoolVar(&f.stdin, "stdin", false, "read it from the first line of standard input")
	s.StringVar(&f.hash, "hash", "", "take it as another system kept it, such as '$6$...' or '{SSHA}...'")
	s.BoolVar(&f.remove, "remove", false, "take it away")
	s.BoolVar(&f.show, "show", false, "tell what is set, and since when")
	s.BoolVar(&f.scram, "scram", false, "let SCRAM-SHA-256 work with it, too")
	s.BoolVar(&f.atrn, "atrn", false, "the secret for ATRN instead, which is made up")
	s.StringVar(&f.file, "import", "", "set those of a file of another system; - is standard input")
	s.BoolVarP(&f.dryRun, "dry-run", "n", false, "with --import: write nothing, and tell what would happen")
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
		return usagef("--generate, --stdin, --hash, --remove, --show and --import exclude each other")
	case f.file != "" && len(args) > 0:
		return usagef("the file says whose the passwords are; leave out %s", args[0])
	case f.file == "" && len(args) == 0:
		return usagef("say whose password: LOGIN")
	case f.file == "" && f.dryRun:
		return usagef("--dry-run is for --import")
	case f.atrn && (f.stdin || f.hash != "" || f.scram || f.file != ""):
		return usagef("the secret for ATRN is always made up")
	case f.scram && (f.hash != "" || f.file != ""):
		return usagef("--scram needs the password itself, not a hash")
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
	a.note("%s; log in as %s with this, which is shown only now:", done, set.Name)
	return a.say(set, "%s", set.Secret)
}

func (a *app) showPasswords(ctx context.Context, cl *client.Client, login mail.Login) error {
	t := a.table("NAME", "FOR", "FORM", "SET", "BY")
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
		return "", usagef("there is nobody to ask for the password; use --stdin, or --generate")
	}
	var said [2]string
	for i, prompt := range []string{what + ": ", "once more: "} {
		var err error
		if said[i], err = a.unseen(terminal, prompt); err != nil {
			return "", err
		}
	}
	if said[0] != said[1] {
		return "", errors.New("these were two different passwords; nothing was changed")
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
		return "", errors.New("there was no password; nothing was changed")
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
