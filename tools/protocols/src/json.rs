//! Tells `etcd-api` which fields its messages have in JSON.

use std::fmt::Write as _;

use heck::ToUpperCamelCase as _;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, FileDescriptorSet,
};

/// An `impl` of `json::Message` for each message of a description.
pub fn fields(file: &FileDescriptorProto) -> String {
    let mut code = String::from("use crate::json::{Field, Kind};\n");
    for message in &file.message_type {
        assert!(
            message.oneof_decl.len() <= 1,
            "{}: json::Field knows one `oneof`",
            message.name()
        );
        let mut fields = String::new();
        for field in &message.field {
            let how = match (field.oneof_index, field.label()) {
                (Some(_), _) => "choice",
                (None, Label::Repeated) => "list",
                (None, _) => "one",
            };
            let (name, number, kind) = (field.name(), field.number(), kind(file, message, field));
            writeln!(fields, "            Field::{how}({name:?}, {number}, {kind}),")
                .expect("a string takes all");
        }
        let name = message.name().to_upper_camel_case();
        write!(
            code,
            "impl crate::json::Message for {name} {{
    fn fields() -> &'static [Field] {{
        const {{ &[
{fields}        ] }}
    }}
}}
"
        )
        .expect("a string takes all");
    }
    code
}

fn kind(file: &FileDescriptorProto, message: &DescriptorProto, field: &FieldDescriptorProto) -> String {
    let (package, of) = field
        .type_name()
        .trim_start_matches('.')
        .split_once('.')
        .unwrap_or_default();
    match field.r#type() {
        Type::Message if package == file.package() => {
            format!("Kind::Message({}::fields)", of.to_upper_camel_case())
        }
        Type::Message => format!(
            "Kind::Message(super::{package}::{}::fields)",
            of.to_upper_camel_case()
        ),
        Type::Enum => {
            let name = of.rsplit('.').next().expect("a split has a part");
            let mut known = message.enum_type.iter().chain(&file.enum_type);
            let values = known
                .find(|known| known.name() == name)
                .expect("enums are in their message or file");
            format!("Kind::Enum(&{:?})", names(values))
        }
        // `Bool`, `Int64`, ...
        scalar => format!("Kind::{scalar:?}"),
    }
}

/// The names of an enum's values, each at its number.
fn names(values: &EnumDescriptorProto) -> Vec<&str> {
    let numbered = values.value.iter().zip(0..);
    numbered
        .map(|(value, number)| {
            assert_eq!(
                value.number(),
                number,
                "{}: json::Kind knows no gaps",
                values.name()
            );
            value.name()
        })
        .collect()
}

/// Renames fields that prost would give odd names: `peerURLs` is `peer_urls` in Rust, not `peer_ur_ls`. The wire shows
/// numbers only.
pub fn name_for_rust(files: &mut FileDescriptorSet) {
    let messages = files.file.iter_mut().flat_map(|file| &mut file.message_type);
    for field in messages.flat_map(|message| &mut message.field) {
        field.name = Some(field.name().replace("URLs", "_urls"));
    }
}
