package access

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/netip"

	"bsmtpd/account/port25"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

func (h *Handler) accessSummary(context.Context, *struct{}) (*endpoint.Response[wire.AccessSummary], error) {
	x, err := h.Guard.Reader().Export()
	return &endpoint.Response[wire.AccessSummary]{Body: wire.AccessSummary{Open: len(x.Open), Blocked: x.Blocked, Doubt: x.WithholdReason()}}, err
}

func (h *Handler) acceptExport(ctx context.Context, _ *struct{}) (*struct{}, error) {
	x, err := h.Guard.Reader().Export()
	if err != nil || x.WithholdReason() == "" {
		return nil, err
	}
	return h.changeAccess(ctx, port25.SetBaseline{Count: x.Count(), By: endpoint.CallerOf(ctx).Name})
}

// exported is made whole before any of it is sent, and has its length: a firewall must not take a part for all.
type exported struct {
	Type   string `header:"Content-Type"`
	Length int    `header:"Content-Length"`
	Body   []byte
}

func (h *Handler) exportAccess(_ context.Context, in *struct {
	Format string `query:"format" enum:"list,nft,json" default:"list" doc:"list: one address per line; nft: a script for nft -f that fills the sets port25_v4 and port25_v6; json: an AccessExport"`
	Table  string `query:"table" default:"bsmtpd" pattern:"^[a-zA-Z][a-zA-Z0-9_]{0,63}$" doc:"nftables table (family inet) that contains the sets"`
}) (*exported, error) {
	x, err := h.Guard.Reader().Export()
	if err != nil {
		return nil, err
	}
	if doubt := x.WithholdReason(); doubt != "" {
		return nil, mail.Fail(mail.Conflict, doubt+"; if this is correct, confirm it with: bsmtpd port25 export --accept")
	}
	var b bytes.Buffer
	kind := "text/plain; charset=utf-8"
	switch in.Format {
	case "nft":
		writeSet(&b, x.Open, in.Table, "port25_v4", "ipv4_addr", netip.Addr.Is4)
		writeSet(&b, x.Open, in.Table, "port25_v6", "ipv6_addr", netip.Addr.Is6)
	case "json":
		out := wire.AccessExport{At: h.Node.Now().Std(), Addresses: []wire.OpenAddress{}}
		for _, o := range x.Open {
			out.Addresses = append(out.Addresses, wire.OpenAddress{Address: o.Address.String(), Account: o.Login, Ground: string(o.Category)})
		}
		kind, err = "application/json", json.NewEncoder(&b).Encode(out)
	default:
		for _, o := range x.Open {
			fmt.Fprintln(&b, o.Address)
		}
	}
	return &exported{Type: kind, Length: b.Len(), Body: b.Bytes()}, err
}

// writeSet empties a set and fills it, which nft does as a whole or not at all. Nothing but parsed addresses is
// written: nft would look up any other word in DNS.
func writeSet(b *bytes.Buffer, open []port25.ExportEntry, table, set, kind string, belongs func(netip.Addr) bool) {
	fmt.Fprintf(b, "add table inet %s\nadd set inet %[1]s %s { type %s; }\nflush set inet %[1]s %[2]s\n", table, set, kind)
	n := 0
	for _, o := range open {
		if !belongs(o.Address) {
			continue
		}
		if n++; n == 1 {
			fmt.Fprintf(b, "add element inet %s %s {\n", table, set)
		}
		fmt.Fprintf(b, "\t%s,\n", o.Address.WithZone(""))
	}
	if n > 0 {
		b.WriteString("}\n")
	}
}
