//! `guideway edit`: changes one object in the user's editor.

use std::io::{self, Write};
use std::path::PathBuf;

use guideway_client::{self as client, Client, RequestError, discovery};
use guideway_wire::object_head::ObjectHead;
use serde_json::Value;

use super::apply;
use super::configuration::without_server_fields;
use super::exit::Failure;
use super::format::Output;
use super::output::print;
use super::selection::{SelectionArgs, require};

/// Why an object was not changed.
#[derive(Debug, thiserror::Error)]
pub(super) enum EditError {
    #[error("{}", .0.message())]
    Request(#[from] RequestError),
    #[error("name one object, as TYPE NAME or TYPE/NAME")]
    NotOne,
    #[error("cannot use a temporary file: {0}")]
    File(#[from] io::Error),
    #[error("the editor `{editor}` failed ({problem}); set EDITOR to one that works. Nothing was changed")]
    Editor { editor: String, problem: String },
    #[error("{problem}\nNothing was changed. Your edit is in {}.", file.display())]
    Refused { problem: String, file: PathBuf },
}

pub(super) async fn execute(client: &Client, args: &SelectionArgs) -> Result<(), Failure> {
    let resources = discovery::resources(client).await.map_err(EditError::from)?;
    let selected = args.select(&resources)?;
    let (resource, name) = match selected.as_slice() {
        [one] => (one.resource, one.name.ok_or(EditError::NotOne)?),
        _ => return Err(EditError::NotOne.into()),
    };
    require(resource, "update")?;
    let has_changed = edit(client, &resource.object(&args.namespace, name)).await?;
    let result = if has_changed { "configured" } else { "unchanged" };
    print(&format!("{} {result}\n", resource.reference(name)))
}

async fn edit(client: &Client, path: &str) -> Result<bool, EditError> {
    let shown = without_server_fields(client.get(path).await?);
    let mut file = tempfile::Builder::new()
        .prefix("guideway-edit-")
        .suffix(".yaml")
        .tempfile()?;
    file.write_all(Output::Yaml.document(&shown).unwrap_or_default().as_bytes())?;
    let file = file.into_temp_path();
    run_editor(&file).await?;
    match save(client, path, &shown, &file).await {
        Ok(has_changed) => Ok(has_changed),
        Err(problem) => Err(EditError::Refused {
            problem,
            file: file.keep().map_err(|failure| failure.error)?,
        }),
    }
}

/// The variables may hold arguments too, such as `code --wait`.
async fn run_editor(file: &std::path::Path) -> Result<(), EditError> {
    let mut variables = ["VISUAL", "EDITOR"]
        .into_iter()
        .filter_map(|name| std::env::var(name).ok());
    let editor = variables
        .find(|value| !value.is_empty())
        .unwrap_or_else(|| "vi".to_owned());
    let mut command = tokio::process::Command::new("sh");
    let problem = match command
        .arg("-c")
        .arg(format!("{editor} \"$1\""))
        .arg("sh")
        .arg(file)
        .status()
        .await
    {
        Ok(status) if status.success() => return Ok(()),
        Ok(status) => status.to_string(),
        Err(error) => error.to_string(),
    };
    Err(EditError::Editor { editor, problem })
}

/// An empty file cancels the edit.
async fn save(client: &Client, path: &str, shown: &Value, file: &std::path::Path) -> Result<bool, String> {
    let mut objects = apply::objects_of(&[file.to_owned()]).map_err(|error| error.to_string())?;
    let mut edited = match objects.pop() {
        Some(_) if !objects.is_empty() => return Err("the file must hold one object".to_owned()),
        Some((_, edited)) if edited != *shown => edited,
        _ => return Ok(false),
    };
    // The version also changes with the status, so compare the configuration itself.
    let stored = client.get(path).await.map_err(|error| error.message())?;
    if let Some(metadata) = edited.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.insert(
            "resourceVersion".to_owned(),
            ObjectHead::of(&stored).metadata.resource_version.into(),
        );
    }
    if without_server_fields(stored) != *shown {
        return Err("someone else has changed the object meanwhile".to_owned());
    }
    let path = format!("{path}?fieldValidation=Strict&fieldManager=guideway-edit");
    client::warn(
        &client
            .put_warned(&path, &edited)
            .await
            .map_err(|error| error.message())?
            .1,
    );
    Ok(true)
}
