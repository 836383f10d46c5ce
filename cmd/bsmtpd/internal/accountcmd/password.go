package accountcmd

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
)

// passwordFlags holds the flags of "bsmtpd account password".
type passwordFlags struct {
	generate, stdin, remove, scram, atrn, show, dryRun bool
	hash, file                                         string
}

func accountPassword(a *cli.App) *cobra.Command {
	var f passwordFlags
	c := &cobra.Command{
		Use:   "password LOGIN | --import FILE",
		Short: "Set or import account passwords",
		Long: `Set the password that a customer's mail client logs in with. Without flags, you are
prompted for it. It is stored as a hash and takes effect immediately on all nodes. A new
password ends the account's emergency inbox links.

For the customer's mail servers, prefer one SMTP AUTH login per server (see
"bsmtpd relay server add"). --atrn generates a separate secret that is valid only for
fetching mail with ATRN.

--import reads password hashes from another system, so that customers keep their
passwords. It accepts a shadow file, an htpasswd file, a Dovecot passwd-file, or a table
with the columns login (the account name) and hash (its password hash). Supported hashes
are yescrypt ($y$), bcrypt, crypt(3) ($1$, $5$, $6$), argon2 and the LDAP schemes such as
{SSHA}. {PLAIN} marks a plaintext password. If two lines refer to the same account, neither
is imported.

A table may also have a domain column. $apr1$, SCRAM-SHA-256 and Dovecot's .HEX, .B64 and
.BASE64 suffixes are supported too.`,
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
				return importFile(a, c, passwordImport, "", f.file, f.dryRun)
			}
			login, cl, err := a.AccountClient(args[0])
			if err != nil {
				return err
			}
			switch {
			case f.show:
				return showPasswords(c.Context(), a, cl, login)
			case f.remove:
				if err := cl.RemovePassword(c.Context(), login, f.atrn); err != nil {
					return err
				}
				text := "password removed; account %s can no longer log in with it"
				if f.atrn {
					text = "ATRN secret removed for account %s; the account password is unchanged"
				}
				return a.PrintResult(map[string]string{"removed": string(login)}, text, login)
			}
			req := wire.SetPassword{Hash: f.hash, Scram: f.scram, ATRN: f.atrn}
			if !f.generate && !f.atrn && f.hash == "" {
				if inbox, _ := cl.InboxLinks(c.Context(), login); len(inbox.Links) > 0 && !f.stdin {
					a.Warn("a new password ends " + output.Plural(len(inbox.Links), "emergency inbox link"))
				}
				if req.Password, err = a.PromptNewPassword("password for account "+string(login), f.stdin); err != nil {
					return err
				}
			}
			result, err := cl.SetPassword(c.Context(), login, "", req)
			if err != nil {
				return err
			}
			if f.atrn {
				return PrintPassword(a, result, "ATRN secret set for account "+string(login)+"; the account password is unchanged")
			}
			return PrintPassword(a, result, "password set for account "+string(login))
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

// check rejects conflicting flags and arguments.
func (f *passwordFlags) check(args []string) error {
	modes := 0
	for _, isSet := range []bool{f.generate, f.stdin, f.hash != "", f.remove, f.show, f.file != ""} {
		if isSet {
			modes++
		}
	}
	switch {
	case modes > 1:
		return cli.Usagef("--generate, --stdin, --hash, --remove, --show and --import are mutually exclusive")
	case f.file != "" && len(args) > 0:
		return cli.Usagef("--import reads the logins from the file; omit %s", args[0])
	case f.file == "" && len(args) == 0:
		return cli.Usagef("specify the account's LOGIN")
	case f.file == "" && f.dryRun:
		return cli.Usagef("--dry-run requires --import")
	case f.atrn && (f.stdin || f.hash != "" || f.scram || f.file != ""):
		return cli.Usagef("the ATRN secret is always generated; --atrn cannot be combined with --stdin, --hash, --scram or --import")
	case f.scram && (f.hash != "" || f.file != ""):
		return cli.Usagef("--scram requires the plaintext password, not a hash")
	}
	return nil
}

// PrintPassword reports that a password was set. A generated password is printed alone on standard output, so that
// it can be piped.
func PrintPassword(a *cli.App, result wire.NewPassword, message string) error {
	if a.JSON() {
		return a.PrintJSON(result)
	}
	a.Warn(result.Warning)
	if result.Secret == "" {
		return a.PrintResult(result, "%s", message)
	}
	a.Note("%s; log in as %s with this password, which is shown only once:", message, result.Name)
	return a.PrintResult(result, "%s", result.Secret)
}

func showPasswords(ctx context.Context, a *cli.App, cl *client.Client, login mail.Login) error {
	list := cli.List[wire.PasswordInfo]{
		Columns: []string{"NAME", a.Label("PURPOSE", "FOR"), a.Label("SCHEME", "FORM"), "SET", "BY"},
		Row: func(t *output.Table, p wire.PasswordInfo) {
			if !p.Revoked.IsZero() {
				p.Form = "revoked " + output.Timestamp(p.Revoked)
			}
			t.Row(p.Name, p.For, p.Form, output.Timestamp(p.Set), p.By)
		},
		Empty:       fmt.Sprintf("account %s has no password; set one with \"bsmtpd account password %s\"", login, login),
		FailIfEmpty: true,
	}
	return list.Print(a, cl.Passwords(ctx, login))
}

// passwordImport uploads a password file, whose format the server detects.
var passwordImport = importSpec{noun: "password", upload: uploadPasswords}

func uploadPasswords(cl *client.Client, ctx context.Context, file io.Reader, _, name string, dryRun bool,
	onProgress func(wire.Progress)) (wire.Progress, error) {
	return cl.ImportPasswords(ctx, file, name, dryRun, onProgress)
}
