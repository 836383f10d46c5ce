package monitorcmd

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
)

// AuditCommand returns "bsmtpd audit".
func AuditCommand(a *cli.App) *cobra.Command {
	return cli.Group("audit", "View the audit log", "", auditList(a))
}

func auditList(a *cli.App) *cobra.Command {
	var object, by, action, newer string
	var limit int
	var showValues bool
	c := &cobra.Command{
		Use:   "list",
		Short: "List audit records, newest first",
		Long: "List audit records, newest first. Each record is followed by the old and new values of the\n" +
			"changed fields. Passwords and other secrets are never recorded.",
		Example: `  bsmtpd audit list --object account/jansen --values
  bsmtpd audit list --newer 1d -o json`,
		Args: cli.ExactArgs(),
		RunE: func(c *cobra.Command, _ []string) error {
			var cutoff time.Time
			if newer != "" {
				d, err := mail.ParseDuration(newer)
				if err != nil {
					return cli.Usagef("--newer: %v", err)
				}
				cutoff = time.Now().Add(-d)
			}
			cl, err := a.Client()
			if err != nil {
				return err
			}
			t := a.Table(">NUMBER", a.Label("TIME", "AT"), "BY", "ACTION", "~OBJECT", "REASON").WithNotes()
			n, more := 0, false
			for r, err := range cl.Audit(c.Context(), client.AuditFilter{Object: object, By: by, Action: action}, client.Page{}) {
				if err != nil {
					return err
				}
				if r.At.Before(cutoff) {
					break // all remaining records are older
				}
				if more = limit > 0 && n == limit; more {
					break
				}
				if n++; a.JSON() {
					if err := a.PrintJSON(r); err != nil {
						return err
					}
				} else {
					t.Row(fmt.Sprint(r.Seq), output.Timestamp(r.At), r.By, r.Action, AuditObject(&r), r.Reason)
					AddAuditChanges(t, &r, showValues)
				}
			}
			if n == 0 && !a.JSON() {
				a.Note("no audit records found")
			}
			defer a.NoteMore(more)
			return t.Flush()
		},
	}
	f := c.Flags()
	f.StringVar(&object, "object", "", "filter by object: account/LOGIN (with its mail, list entries, domains and users), domain/NAME or a queue name")
	f.StringVar(&by, "by", "", "filter by the user or program that made the change")
	f.StringVar(&action, "action", "", "filter by action prefix, such as queue, port25 or \"account set\"")
	f.StringVar(&newer, "newer", "", "show only records newer than this, such as 1h or 7d")
	f.IntVar(&limit, "limit", 100, "maximum number of records (0 for all)")
	f.BoolVar(&showValues, "values", false, "show the full old and new values instead of only the differences")
	return c
}

// AuditObject returns the name of the changed object. For an account's relay servers and forwards, it appends the
// server or address.
func AuditObject(r *wire.AuditRecord) string {
	var detail struct{ Server, From string }
	hasDetail := strings.HasPrefix(r.Action, "relay server ") || strings.HasPrefix(r.Action, "forward ")
	if !hasDetail || json.Unmarshal([]byte(cmp.Or(r.After, r.Before)), &detail) != nil {
		return r.Object
	}
	login := strings.TrimPrefix(r.Object, "account/")
	if detail.Server == login { // logins with the account's own password
		detail.Server = "-"
	}
	return r.Object + " " + cmp.Or(strings.TrimPrefix(detail.Server, login+"/"), detail.From)
}

// AddAuditChanges adds the changed fields of r as a note below its table row. With showValues, it adds the complete
// old and new values instead.
func AddAuditChanges(t *output.Table, r *wire.AuditRecord, showValues bool) {
	if showValues {
		t.Note("before", r.Before)
		t.Note("after", r.After)
		return
	}
	fields, ok := r.Changes()
	if !ok || r.Before == "" && (len(fields) != 1 || fields[0].Name != "") {
		return // a new object, or values too long to summarize
	}
	if len(fields) == 1 && fields[0].Name == "" && r.Before == "" {
		t.Note("what", r.After)
		return
	}
	var parts []string
	for _, f := range fields {
		if strings.HasSuffix(f.Name, "route_password") { // the log records only the kind of change
			parts = append(parts, f.Name+" "+f.New)
			continue
		}
		parts = append(parts, strings.TrimSpace(fmt.Sprintf("%s %s → %s", f.Name, cmp.Or(f.Old, "none"), cmp.Or(f.New, "none"))))
	}
	t.Note("changed", strings.Join(parts, "; "))
}
