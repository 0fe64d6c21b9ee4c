package consulkv

import (
	"encoding/json"
	"errors"
	"reflect"

	consul "github.com/hashicorp/consul/api"

	"ringkv/gateway/formats/strictjson"
)

// This file decodes the body of /v1/txn as Consul does, but only as far as ringkv needs it. Consul's
// own types would take 200 times the body: each {} in an array of a service becomes a struct.

var (
	opMembers = []string{"KV", "Node", "Service", "Check"}
	kvMembers = []string{"Verb", "Key", "Value", "Flags", "Index", "Session", "Namespace", "Partition"}
)

// operations returns the operations in a body that aren't empty, and how many there are in all. All
// are checked, but only as many are kept as there may be. An operation without KV is for Consul,
// which gets the body as it is, and checks the rest.
func operations(body []byte) (ops consul.TxnOps, n int, err error) {
	all, _, err := strictjson.First(body) // Consul doesn't look at what follows
	if err != nil {
		return nil, 0, err
	}
	if err := all.Want('['); err != nil {
		return nil, 0, inConsulsWords(err, "", reflect.TypeFor[consul.TxnOps]())
	}
	for op := range all.Items() {
		var kv consul.KVTxnOp
		hasKV, hasOthers, err := decodeOperation(op, &kv)
		switch n++; {
		case err != nil:
			return nil, 0, err
		case n > maxOperations:
		case hasKV:
			ops = append(ops, &consul.TxnOp{KV: new(kv)})
		case hasOthers:
			ops = append(ops, new(consul.TxnOp))
		}
	}
	return ops, n, nil
}

// decodeOperation decodes one operation. If it has KV several times, their members add up.
func decodeOperation(op strictjson.Value, kv *consul.KVTxnOp) (hasKV, hasOthers bool, err error) {
	var node, service, check bool
	err = op.Members(opMembers, false, func(name string, v strictjson.Value) error {
		if err := v.Want('{'); err != nil {
			return err
		}
		switch given := !v.IsNull(); name {
		case "Node":
			node = given
		case "Service":
			service = given
		case "Check":
			check = given
		default:
			if hasKV = given; !given {
				*kv = consul.KVTxnOp{}
			}
			return inConsulsWords(decodeKV(v, kv), "KV.", reflect.TypeFor[consul.KVTxnOp]())
		}
		return nil
	})
	return hasKV, node || service || check, inConsulsWords(err, "", reflect.TypeFor[consul.TxnOp]())
}

func decodeKV(object strictjson.Value, kv *consul.KVTxnOp) error {
	return object.Members(kvMembers, false, func(name string, v strictjson.Value) error {
		switch name {
		case "Verb":
			return v.String((*string)(&kv.Verb))
		case "Key":
			return v.String(&kv.Key)
		case "Value":
			return v.Bytes(&kv.Value)
		case "Flags":
			return v.Uint(&kv.Flags)
		case "Index":
			return v.Uint(&kv.Index)
		case "Session":
			return v.String(&kv.Session)
		case "Namespace":
			return v.String(&kv.Namespace)
		}
		return v.String(&kv.Partition)
	})
}

// inConsulsWords turns an error about a value of Consul's type t, or about a member of it, into that
// of encoding/json. path leads to that value.
func inConsulsWords(err error, path string, t reflect.Type) error {
	e, ok := errors.AsType[*strictjson.TypeError](err)
	if !ok {
		return err
	}
	if e.Member == "" {
		return &json.UnmarshalTypeError{Value: e.Found, Type: t}
	}
	field, _ := t.FieldByName(e.Member)
	if field.Type.Kind() == reflect.Pointer {
		field.Type = field.Type.Elem()
	}
	return &json.UnmarshalTypeError{Value: e.Found, Type: field.Type, Struct: t.Name(),
		Field: path + e.Member}
}
