package relaycmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// maxKeyFileBytes limits a key file, and a line of a KeyTable.
const maxKeyFileBytes = 32 << 10

// keyImport is one DKIM key to import.
type keyImport struct {
	domain   mail.Domain
	selector string
	file     string // empty if the key is inline
	inline   string // base64 DER
}

func dkimImport(a *cli.App) *cobra.Command {
	var key keyImport
	var table string
	c := &cobra.Command{
		Use:   "import [DOMAIN]",
		Short: "Import existing DKIM keys with their selectors",
		Long: `Import the RSA private key of another DKIM signer, such as OpenDKIM or Rspamd. The key
keeps its selector, so its DNS record stays valid. It starts signing at once if that record
is published. Add the domain to its account first.

--key-table imports all keys of an OpenDKIM KeyTable. If the directory /etc/opendkim was
copied from another server, the key files are read from the copy.

Importing a key again changes nothing.`,
		Example: `  bsmtpd dkim import jansen.example --selector mail --key mail.private
  bsmtpd dkim import --key-table /etc/opendkim/KeyTable`,
		Args: cli.OptionalArgs("DOMAIN"),
		RunE: func(c *cobra.Command, args []string) error {
			switch {
			case table != "" && len(args) == 0 && key == keyImport{}:
				cl, err := a.Client()
				if err != nil {
					return err
				}
				return importKeyTable(c.Context(), a, cl, table)
			case table != "" || len(args) == 0 || key.selector == "" || key.file == "":
				return cli.Usagef("specify either DOMAIN with --selector and --key, or only --key-table")
			}
			domain, cl, err := a.DomainClient(args[0])
			if err != nil {
				return err
			}
			key.domain = domain
			return importKey(c.Context(), a, cl, key)
		},
	}
	c.Flags().StringVar(&key.selector, "selector", "", "the key's selector: the part of its DNS name before ._domainkey")
	c.Flags().StringVar(&key.file, "key", "", `private key file, or "-" for standard input`)
	c.Flags().StringVar(&table, "key-table", "", "OpenDKIM KeyTable that lists the keys")
	return c
}

// importKey uploads one key and prints its state.
func importKey(ctx context.Context, a *cli.App, cl *client.Client, key keyImport) (err error) {
	text := key.inline
	if key.file != "" {
		if text, err = readKeyFile(a, key.file); err != nil {
			return err
		}
	}
	d, err := cl.ImportDKIM(ctx, string(key.domain), key.selector, wire.ImportDKIM{PrivateKey: text})
	if err != nil || a.JSON() {
		return printJSONOrError(a, err, d)
	}
	for _, k := range d.Keys {
		if !strings.EqualFold(k.Selector, key.selector) {
			continue
		}
		if err := a.PrintResult(d, "key %s of %s: %s", output.Sanitize(k.Selector), d.Domain, formatKeyState(&k)); err != nil {
			return err
		}
		for _, r := range k.Records {
			if r.Found != "" && k.State != "old" {
				a.Note("%s; see \"bsmtpd dkim show %s\"", output.Sanitize(r.Found), d.Domain)
			}
		}
	}
	if d.Account == "" {
		a.Note("%s is not a customer domain, so this is now a key of the provider; if it is a customer's, add the domain and import the key again", d.Domain)
	}
	return nil
}

func readKeyFile(a *cli.App, name string) (string, error) {
	in, err := a.Open(name)
	if err != nil {
		return "", err
	}
	defer in.Close()
	text, err := io.ReadAll(io.LimitReader(textfile.NewDecoder(in), maxKeyFileBytes+1))
	if err == nil && len(text) > maxKeyFileBytes {
		err = fmt.Errorf("%s is larger than %s, so it is not a key file", name, mail.Size(maxKeyFileBytes))
	}
	return string(text), err
}

// importKeyTable imports every key of a KeyTable. It reports the lines that fail and continues, unless the server is
// unavailable.
func importKeyTable(ctx context.Context, a *cli.App, cl *client.Client, name string) error {
	in, err := a.Open(name)
	if err != nil {
		return err
	}
	defer in.Close()
	var lines, failed int64
	for line, err := range textfile.Lines(textfile.NewDecoder(in), maxKeyFileBytes) {
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		lines++
		key, err := parseKeyTableLine(line.Text, filepath.Dir(name))
		if err == nil {
			key.file = preferCopy(a, key.file, filepath.Dir(name))
			err = importKey(ctx, a, cl, key)
		}
		if err != nil && (ctx.Err() != nil || mail.KindOf(err) == mail.Unavailable) {
			return fmt.Errorf("%s:%d: %w; run the import again to complete it", name, line.Number, err)
		}
		if err != nil {
			failed++
			a.Note("bsmtpd: %s:%d: %s", name, line.Number, output.Sanitize(err.Error()))
		}
	}
	switch {
	case lines == 0:
		return fmt.Errorf("%s lists no keys", name)
	case failed > 0:
		return fmt.Errorf("%s: %s not imported", name, output.Plural(failed, "key"))
	}
	return nil
}

// preferCopy returns the copy in dir of a file under /etc/opendkim, or file itself if there is no such copy.
func preferCopy(a *cli.App, file, dir string) string {
	if relative, ok := strings.CutPrefix(file, "/etc/opendkim/"); ok {
		copied := filepath.Join(dir, relative)
		if _, err := a.Host.FS.Stat(copied); err == nil {
			return copied
		}
	}
	return file
}

// parseKeyTableLine parses "NAME DOMAIN:SELECTOR:KEY" of opendkim.conf(5). KEY is a file name, or else the key itself.
// dir is the directory of the table.
func parseKeyTableLine(line, dir string) (key keyImport, err error) {
	line, _, _ = strings.Cut(line, "#")
	var fields []string
	if i := strings.IndexAny(line, " \t"); i >= 0 {
		fields = strings.SplitN(strings.TrimSpace(line[i:]), ":", 3)
	}
	if len(fields) != 3 || fields[1] == "" || fields[2] == "" {
		return key, errors.New("expected NAME DOMAIN:SELECTOR:KEYFILE, as in an OpenDKIM KeyTable")
	}
	if strings.Contains(fields[0]+fields[2], "%") {
		return key, errors.New("% stands for any domain; import this key for each domain with --selector and --key")
	}
	key.selector = fields[1]
	switch value := fields[2]; {
	case strings.HasPrefix(value, "/"):
		key.file = value
	case strings.HasPrefix(value, "MI"), strings.HasPrefix(value, "-----"): // DER of an RSA key in base64, or PEM
		key.inline = value
	default:
		key.file = filepath.Join(dir, value)
	}
	key.domain, err = mail.ParseDomain(idn.ToASCII(fields[0]))
	return key, err
}
