//! Each expectation is what `strategicpatch` gives.

use serde_json::json;

use super::list::MAX_REMERGED;
use super::*;
use crate::schema::Field;

fn list(item: Shape, merge: bool, key: Option<&str>) -> Field {
    let patch = PatchStrategy { merge, merge_key: key.map(str::to_owned), ..PatchStrategy::default() };
    Field { patch, ..Field::new(Shape::List(Box::new(item))) }
}

fn schema(name: &str) -> (Schema, StructId) {
    let mut schema = Schema::new();
    let id = schema.declare(name);
    let replaced = PatchStrategy { replace: true, ..PatchStrategy::default() };
    let fields = [
        ("items", list(Shape::Struct(id), true, Some("n"))),
        ("set", list(Shape::String, true, None)),
        ("plain", list(Shape::Any, false, None)),
        ("m", Field::new(Shape::Struct(id))),
        ("whole", Field { patch: replaced, ..Field::new(Shape::Struct(id)) }),
        ("raw", Field::new(Shape::Any)),
    ];
    schema.get_mut(id).fields = fields.map(|(name, field)| (name.to_owned(), field)).into();
    (schema, id)
}

fn object(json: &str) -> Map<String, Value> {
    serde_json::from_str(&json.replace('\'', "\"")).expect(json)
}

fn apply(target: &str, patch: &str) -> Result<Map<String, Value>, Status> {
    let (schema, id) = schema("t/v1.Node");
    let mut target = object(target);
    apply_strategic_merge_patch(&schema, id, &mut target, object(patch)).map(|()| target)
}

/// Each line has an object, a patch and the result.
#[track_caller]
fn assert_results(table: &str) {
    for line in table.trim().lines() {
        let [target, patch, expected] = line.split('|').collect::<Vec<_>>()[..] else { panic!("{line}") };
        assert_eq!(apply(target, patch), Ok(object(expected)), "{line}");
    }
}

#[test]
fn a_new_value_keeps_items_that_share_a_merge_key() {
    assert_results(
        "
        {} | {'items':[{'n':53,'p':'TCP'},{'n':53,'p':'UDP'}]} | {'items':[{'n':53,'p':'TCP'},{'n':53,'p':'UDP'}]}
        {} | {'m':{'set':['a','a']}} | {'m':{'set':['a','a']}}
        {'items':[{'n':'a'}]} | {'items':[{'n':'b','items':[{'n':1,'x':1},{'n':1}]}]} | {'items':[{'n':'b','items':[{'n':1,'x':1},{'n':1}]},{'n':'a'}]}
        {} | {'$setElementOrder/items':[{'n':1},{'n':1}],'items':[{'n':1,'x':1},{'n':1}]} | {'items':[{'n':1,'x':1},{'n':1}]}
        {'plain':[]} | {'plain':[{'items':[{'n':1},{'n':1}]}]} | {'plain':[{'items':[{'n':1},{'n':1}]}]}
        {'items':[{'n':2}]} | {'items':[{'$patch':'replace'},{'n':1,'x':1},{'n':1}]} | {'items':[{'n':1,'x':1},{'n':1}]}
        ",
    );
}

#[test]
fn a_new_value_loses_nulls_and_objects_with_a_directive() {
    assert_results(
        "
        {} | {'m':{'a':null,'plain':[null,{'b':null}]}} | {'m':{'plain':[null,{}]}}
        {} | {'m':{'$patch':'replace','a':1}} | {}
        {'m':1} | {'m':{'$patch':'delete'}} | {}
        {} | {'items':[{'n':1,'$patch':'delete'},{'n':2}]} | {'items':[{'n':2}]}
        {} | {'$deleteFromPrimitiveList/set':['a'],'$setElementOrder/items':[{'n':1}]} | {}
        {'items':[]} | {'items':[{'n':1,'x':null}]} | {'items':[{'n':1,'x':null}]}
        ",
    );
}

#[test]
fn maps_merge_unless_a_directive_or_the_schema_says_otherwise() {
    assert_results(
        "
        {'m':{'a':1,'b':2}} | {'m':{'a':null,'c':3}} | {'m':{'b':2,'c':3}}
        {'m':{'a':1}} | {'m':{'$patch':'replace','c':1}} | {'m':{'c':1}}
        {'m':{'a':1}} | {'m':{'$patch':'delete','c':1}} | {'m':{}}
        {'m':{'a':1,'b':2}} | {'m':{'$retainKeys':['b','c'],'c':3,'a':null}} | {'m':{'b':2,'c':3}}
        {'whole':{'a':1}} | {'whole':{'b':1}} | {'whole':{'b':1}}
        ",
    );
}

#[test]
fn lists_merge_in_the_order_of_the_patch() {
    assert_results(
        "
        {'items':[{'n':1,'x':1},{'n':2}]} | {'items':[{'n':1,'y':2}]} | {'items':[{'n':1,'x':1,'y':2},{'n':2}]}
        {'items':[{'n':1},{'n':2}]} | {'items':[{'n':3}]} | {'items':[{'n':3},{'n':1},{'n':2}]}
        {'items':[{'n':1},{'n':2}]} | {'items':[{'n':2},{'n':3}]} | {'items':[{'n':1},{'n':2},{'n':3}]}
        {'items':[{'n':1},{'n':2},{'n':1,'x':1}]} | {'items':[{'n':1,'y':1}]} | {'items':[{'n':1,'y':1},{'n':1,'x':1},{'n':2}]}
        {'items':[{'n':1},{'n':2},{'n':1}]} | {'items':[{'n':1,'$patch':'delete'}]} | {'items':[{'n':2}]}
        {'items':[]} | {'items':[{'n':1,'x':1,'y':1},{'n':1,'x':2}]} | {'items':[{'n':1,'x':2,'y':1}]}
        {'set':['a','b','a']} | {'set':['c','a']} | {'set':['c','a','b']}
        {'set':['a','b']} | {'$deleteFromPrimitiveList/set':['a']} | {'set':['b']}
        {'plain':['a','b']} | {'$deleteFromPrimitiveList/plain':['a']} | {'plain':['b']}
        {'plain':['a','b']} | {'plain':['c']} | {'plain':['c']}
        ",
    );
}

#[test]
fn set_element_order_keeps_the_place_of_items_that_it_does_not_name() {
    assert_results(
        "
        {'set':['a','x','b']} | {'$setElementOrder/set':['b','a']} | {'set':['x','b','a']}
        {'items':[{'n':1},{'n':2}]} | {'$setElementOrder/items':[{'n':3},{'n':2}],'items':[{'n':3}]} | {'items':[{'n':3},{'n':1},{'n':2}]}
        {'items':[{'n':1},{'n':2}]} | {'$setElementOrder/items':[{'n':3}],'items':[{'n':3},{'n':1,'$patch':'delete'}]} | {'items':[{'n':2},{'n':3}]}
        {'set':['a','x']} | {'$setElementOrder/set':['b'],'set':['b'],'$deleteFromPrimitiveList/set':['a']} | {'set':['b','x']}
        ",
    );
}

#[test]
fn errors_have_upstreams_codes() {
    let target = "{'m':{'a':1},'items':[{'n':1}],'set':[],'plain':[[1]],'raw':{'a':{}}}";
    for (patch, code, message) in [
        ("{'m':{'$retainKeys':'a'}}", 400, "invalid patch format of retainKeys"),
        ("{'m':{'$retainKeys':['a'],'b':1}}", 400, "invalid patch format of retainKeys"),
        ("{'$deleteFromPrimitiveList':[]}", 400, "invalid patch format of primitive list"),
        ("{'$setElementOrder':[]}", 400, "invalid patch format of setElementOrder list"),
        ("{'set':[['a']]}", 422, "the server rejected our request"),
        ("{'items':[{'x':1}]}", 500, "map: map[x:1] does not contain declared merge key: n"),
        ("{'m':{'$patch':'merge'}}", 500, "unknown patch type: merge in map: map[$patch:merge]"),
        ("{'items':[{'n':1,'$patch':'merge'}]}", 500, "merging lists cannot yet be specified in the patch"),
        ("{'items':['a']}", 500, "list element types are not identical: [[map[n:1]] [a]]"),
        ("{'$setElementOrder/items':1}", 500, "expected a []interface {}, but received a int64"),
        ("{'$setElementOrder/set':['a','b'],'set':['b','a']}", 500, "The order in patch list:\n[b a]\n"),
        ("{'$setElementOrder/set':['a']}", 500, "no elements in any of the given slices"),
        ("{'$setElementOrder/typo':[]}", 500, "unable to find api field in struct Node"),
        ("{'raw':{'a':{}}}", 500, "unable to find api field in struct RawExtension"),
    ] {
        let status = apply(target, patch).expect_err(patch);
        assert_eq!(status.code, code, "{patch}");
        assert!(status.message.starts_with(message), "{patch}: {}", status.message);
    }
}

#[test]
fn a_partial_schema_merges_fields_that_it_lacks() {
    let (schema, id) = schema("t/v1.Node");
    let mut target = object("{'other':{'a':{'b':1}}}");
    strategic_merge(&schema, id, &mut target, object("{'other':{'a':{'c':2}}}")).expect("applies");
    assert_eq!(target, object("{'other':{'a':{'b':1,'c':2}}}"));
}

#[test]
fn a_released_kubelet_can_report_a_pods_first_resources() {
    let (schema, id) = schema("core/v1.PodStatus");
    let (mut target, patch) = (Map::new(), object("{'allocatedResources':{'$patch':'replace','cpu':'1'}}"));
    apply_strategic_merge_patch(&schema, id, &mut target, patch).expect("applies");
    assert_eq!(target, object("{'allocatedResources':{'cpu':'1'}}"));
}

#[test]
fn repeated_merge_keys_are_bounded() {
    for (excess, applies) in [(0, true), (1, false)] {
        let padding = MAX_REMERGED / 4 - r#"{"n":"a","x":""}"#.len() + excess;
        let target = json!({"items": [{"n": "a", "x": "x".repeat(padding)}]});
        let patch = json!({"items": vec![json!({"n": "a"}); 5]});
        assert_eq!(apply(&target.to_string(), &patch.to_string()).is_ok(), applies);
    }
}
