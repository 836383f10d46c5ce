package loginevents

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"iter"

	"layeh.com/radius"
	"layeh.com/radius/rfc2865"
	"layeh.com/radius/rfc2866"
	"layeh.com/radius/rfc2867"
	"layeh.com/radius/rfc2868"
	"layeh.com/radius/rfc2869"
)

// lineID returns a short hash of Calling-Station-Id and NAS-Port-Id, which the sessions of one line have in common.
// It returns "" without a Calling-Station-Id, because a port alone may be a VLAN of many customers. NAS-Port is not
// used, because many access servers number each session.
func lineID(p *radius.Packet) string {
	station := attributeText(rfc2865.CallingStationID_Get(p))
	if station == "" {
		return ""
	}
	return shortHash(station + "\x00" + attributeText(rfc2869.NASPortID_Get(p)))
}

// tunnelID returns a short hash of what both ends of a tunnel report for a session: Acct-Tunnel-Connection (RFC 2867
// section 4.1), or else tunnelEnds. It returns "" for other sessions.
func tunnelID(p *radius.Packet) string {
	if connection := attributeText(rfc2867.AcctTunnelConnection_Get(p)); connection != "" {
		return shortHash(connection)
	}
	return tunnelEnds(p)
}

// tunnelEnds returns a short hash of a tunnel's endpoints (RFC 2868 sections 3.3 and 3.4), or "" unless p has both.
func tunnelEnds(p *radius.Packet) string {
	_, client := rfc2868.TunnelClientEndpoint_GetString(p)
	_, server := rfc2868.TunnelServerEndpoint_GetString(p)
	if client == "" || server == "" {
		return ""
	}
	return shortHash(client + "\x00" + server)
}

func shortHash(s string) string {
	sum := sha256.Sum256([]byte(s))
	return hex.EncodeToString(sum[:8])
}

// vendorType identifies a vendor-specific attribute.
type vendorType struct {
	vendor uint32
	typ    byte
}

// The attributes that mark a service session, named as in FreeRADIUS's dictionaries.
var (
	ciscoAVPair        = vendorType{9, 1}
	erxServiceSession  = vendorType{4874, 83}
	huaweiServiceInfo  = vendorType{2011, 185}
	alcSubServActivate = vendorType{6527, 151}
)

// parentSession returns the Acct-Session-Id of the subscriber's session if the request is for one of its services,
// and otherwise "".
func parentSession(p *radius.Packet) string {
	for t, value := range vendorAttributes(p) {
		switch t {
		case ciscoAVPair:
			if id, ok := bytes.CutPrefix(value, []byte("parent-session-id=")); ok {
				return attributeText(id)
			}
		case erxServiceSession: // Juniper appends a colon and the service's ID to the parent's
			id := rfc2866.AcctSessionID_Get(p)
			return attributeText(id[:max(0, bytes.LastIndexByte(id, ':'))])
		case huaweiServiceInfo, alcSubServActivate:
			return attributeText(rfc2866.AcctMultiSessionID_Get(p))
		}
	}
	return ""
}

// vendorAttributes iterates over the vendor-specific attributes that have the format of RFC 2865 section 5.26.
func vendorAttributes(p *radius.Packet) iter.Seq2[vendorType, []byte] {
	return func(yield func(vendorType, []byte) bool) {
		for _, avp := range p.Attributes {
			if avp.Type != rfc2865.VendorSpecific_Type {
				continue
			}
			vendor, b, err := radius.VendorSpecific(avp.Attribute)
			for ; err == nil && len(b) >= 2 && b[1] >= 2 && int(b[1]) <= len(b); b = b[b[1]:] {
				if !yield(vendorType{vendor, b[0]}, b[2:b[1]]) {
					return
				}
			}
		}
	}
}
