package lineaccess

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

func (h *Handler) getSummary(context.Context, *struct{}) (*endpoint.Response[wire.Port25Summary], error) {
	export, err := h.Enforcer.Reader().Export()
	return endpoint.Respond(wire.Port25Summary{Open: len(export.Open), Blocked: export.Blocked, Doubt: export.WithholdReason()}), err
}

func (h *Handler) acceptExport(ctx context.Context, _ *struct{}) (*struct{}, error) {
	export, err := h.Enforcer.Reader().Export()
	if err != nil || export.WithholdReason() == "" {
		return nil, err
	}
	return h.propose(ctx, port25.SetBaseline{Count: export.Count(), By: endpoint.CallerOf(ctx).Name})
}

// exportResponse is the firewall export. It is fully buffered and sent with a Content-Length, so that a firewall
// cannot mistake a truncated list for a complete one.
type exportResponse struct {
	ContentType string `header:"Content-Type"`
	Length      int    `header:"Content-Length"`
	Body        []byte
}

func (h *Handler) exportAccess(_ context.Context, in *struct {
	Format string `query:"format" enum:"list,nft,json" default:"list" doc:"list: one address per line; nft: a script for nft -f that fills the sets port25_v4 and port25_v6; json: an AccessExport"`
	Table  string `query:"table" default:"bsmtpd" pattern:"^[a-zA-Z][a-zA-Z0-9_]{0,63}$" doc:"nftables table (family inet) that contains the sets"`
}) (*exportResponse, error) {
	export, err := h.Enforcer.Reader().Export()
	if err != nil {
		return nil, err
	}
	if reason := export.WithholdReason(); reason != "" {
		return nil, mail.Fail(mail.Conflict, reason+"; if this is correct, confirm it with: bsmtpd port25 export --accept")
	}
	var b bytes.Buffer
	contentType := "text/plain; charset=utf-8"
	switch in.Format {
	case "nft":
		writeNFTSet(&b, export.Open, in.Table, "port25_v4", "ipv4_addr", netip.Addr.Is4)
		writeNFTSet(&b, export.Open, in.Table, "port25_v6", "ipv6_addr", netip.Addr.Is6)
	case "json":
		out := wire.Port25Export{At: h.Node.Now().Std(), Addresses: []wire.OpenAddress{}}
		for _, entry := range export.Open {
			out.Addresses = append(out.Addresses, wire.OpenAddress{Address: entry.Address.String(), Account: entry.Login, Ground: string(entry.Category)})
		}
		contentType, err = "application/json", json.NewEncoder(&b).Encode(out)
	default:
		for _, entry := range export.Open {
			fmt.Fprintln(&b, entry.Address)
		}
	}
	return &exportResponse{ContentType: contentType, Length: b.Len(), Body: b.Bytes()}, err
}

// writeNFTSet writes nft commands that flush and refill a set, which nft applies atomically. It writes only parsed
// addresses, because nft would resolve any other element as a hostname.
func writeNFTSet(b *bytes.Buffer, entries []port25.ExportEntry, table, set, addrType string, inFamily func(netip.Addr) bool) {
	fmt.Fprintf(b, "add table inet %s\nadd set inet %[1]s %s { type %s; }\nflush set inet %[1]s %[2]s\n", table, set, addrType)
	n := 0
	for _, entry := range entries {
		if !inFamily(entry.Address) {
			continue
		}
		if n++; n == 1 {
			fmt.Fprintf(b, "add element inet %s %s {\n", table, set)
		}
		fmt.Fprintf(b, "\t%s,\n", entry.Address.WithZone(""))
	}
	if n > 0 {
		b.WriteString("}\n")
	}
}
