package root

import (
	"bytes"
	"errors"
	"fmt"
	"path/filepath"
	"runtime/debug"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/spf13/cobra"

	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/node/config"
)

// textsCommand returns the hidden "bsmtpd texts" command, which generates the manual pages, completions, sample
// configuration and SBOM for packages. Generating them from the binary ensures that they match it.
func textsCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "texts DIR",
		Short:   "Generate manual pages, shell completions, a sample configuration and an SBOM for packaging",
		Example: "  bsmtpd texts /tmp/texts",
		Args:    cli.ExactArgs("DIR"),
		Hidden:  true,
		RunE: func(c *cobra.Command, args []string) error {
			var bash, zsh, fish bytes.Buffer
			if err := errors.Join(c.Root().GenBashCompletionV2(&bash, true), c.Root().GenZshCompletion(&zsh),
				c.Root().GenFishCompletion(&fish, true)); err != nil {
				return err
			}
			info, ok := debug.ReadBuildInfo()
			if !ok {
				return errors.New("this binary has no build information for the SBOM")
			}
			bom, err := renderSBOM(info, cli.Version())
			if err != nil {
				return err
			}
			files := map[string][]byte{"bsmtpd.yaml": []byte(config.Template()), "bsmtpd.cdx.json": bom,
				"bsmtpd.bash": bash.Bytes(), "_bsmtpd": zsh.Bytes(), "bsmtpd.fish": fish.Bytes()}
			addManPages(c.Root(), files)
			if err := a.Host.FS.MkdirAll(args[0], 0o755); err != nil {
				return err
			}
			for name, data := range files {
				if err := writeFile(a, filepath.Join(args[0], name), data); err != nil {
					return err
				}
			}
			return nil
		},
	}
}

func writeFile(a *cli.App, name string, data []byte) error {
	f, err := a.Host.FS.Create(name, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	return errors.Join(err, f.Close())
}

// addManPages adds the manual pages of c and its subcommands to files. The names follow man's convention, so that
// "man bsmtpd queue hold" finds bsmtpd-queue-hold.1.
func addManPages(c *cobra.Command, files map[string][]byte) {
	files[manPageName(c)+".1"] = renderManPage(c)
	for _, sub := range c.Commands() {
		if sub.IsAvailableCommand() {
			addManPages(sub, files)
		}
	}
}

func manPageName(c *cobra.Command) string { return strings.ReplaceAll(c.CommandPath(), " ", "-") }

// renderManPage formats the help of c in man(7) format. It uses no-fill mode, because rewrapping would break tables
// and examples.
func renderManPage(c *cobra.Command) []byte {
	var b bytes.Buffer
	fmt.Fprintf(&b, ".TH %s 1 \"\" \"bsmtpd\" \"bsmtpd\"\n.SH NAME\n%s \\- %s\n", strings.ToUpper(manPageName(c)), manPageName(c), escapeRoff(c.Short))
	section := func(title, text string) {
		if text = strings.Trim(text, "\n"); text != "" {
			fmt.Fprintf(&b, ".SH %s\n.nf\n%s\n.fi\n", title, escapeRoff(text))
		}
	}
	fmt.Fprintf(&b, ".SH SYNOPSIS\n%s\n", escapeRoff(c.UseLine()))
	section("DESCRIPTION", rewrap(c.Long, manPageWidth))
	writeManualCommands(&b, c)
	section("OPTIONS", cli.FlagUsages(c.LocalFlags(), manPageWidth))
	section("GENERAL OPTIONS", c.InheritedFlags().FlagUsagesWrapped(manPageWidth))
	section("EXAMPLES", c.Example)
	var seeAlso []string
	if c.HasParent() {
		seeAlso = append(seeAlso, manPageName(c.Parent()))
	}
	for _, sub := range c.Commands() {
		if sub.IsAvailableCommand() {
			seeAlso = append(seeAlso, manPageName(sub))
		}
	}
	if len(seeAlso) > 0 {
		fmt.Fprintf(&b, ".SH SEE ALSO\n%s(1)\n", strings.Join(seeAlso, "(1), "))
	}
	return b.Bytes()
}

// manPageWidth is the text width that man's margins leave on an 80-column terminal.
const manPageWidth = 72

// escapeRoff escapes text so that roff prints it literally.
func escapeRoff(text string) string {
	text = strings.NewReplacer(`\`, `\e`, "-", `\-`, "'", `\(aq`, "`", "\\`", "^", `\(ha`, "~", `\(ti`).Replace(text)
	return strings.ReplaceAll("\n"+text, "\n.", "\n\\&.")[1:]
}
