// S3's documents as plain objects, in the form that the AWS CLI takes and prints.

// Browsers count their XML parser among the ways to make markup. What it makes here is only read, never shown.
const policy = globalThis.trustedTypes?.createPolicy('xml', { createHTML: (text) => text });

/** Elements that may come several times, by parent and name, and what the list of them is called. */
const LISTS = {
  'AccessControlList/Grant': 'Grants',
  'And/Tag': 'Tags',
  'BlockedEncryptionTypes/EncryptionType': 'EncryptionType',
  'CORSConfiguration/CORSRule': 'CORSRules',
  'CORSRule/AllowedHeader': 'AllowedHeaders',
  'CORSRule/AllowedMethod': 'AllowedMethods',
  'CORSRule/AllowedOrigin': 'AllowedOrigins',
  'CORSRule/ExposeHeader': 'ExposeHeaders',
  'CloudFunctionConfiguration/Event': 'Events',
  'CompleteMultipartUpload/Part': 'Parts',
  'Delete/Object': 'Objects',
  'DeleteResult/Error': 'Errors',
  'LifecycleConfiguration/Rule': 'Rules',
  'ListBucketResult/CommonPrefixes': 'CommonPrefixes',
  'ListBucketResult/Contents': 'Contents',
  'ListMultipartUploadsResult/Upload': 'Uploads',
  'ListPartsResult/Part': 'Parts',
  'ListVersionsResult/CommonPrefixes': 'CommonPrefixes',
  // One list for both, as their order tells which is newer.
  'ListVersionsResult/DeleteMarker': 'Versions',
  'ListVersionsResult/Version': 'Versions',
  'NotificationConfiguration/CloudFunctionConfiguration': 'CloudFunctionConfigurations',
  'NotificationConfiguration/QueueConfiguration': 'QueueConfigurations',
  'NotificationConfiguration/TopicConfiguration': 'TopicConfigurations',
  'QueueConfiguration/Event': 'Events',
  'OwnershipControls/Rule': 'Rules',
  'ReplicationConfiguration/Rule': 'Rules',
  'Rule/NoncurrentVersionTransition': 'NoncurrentVersionTransitions',
  'Rule/Transition': 'Transitions',
  'S3Key/FilterRule': 'FilterRules',
  'ServerSideEncryptionConfiguration/Rule': 'Rules',
  'TopicConfiguration/Event': 'Events',
};
/** Elements that only wrap a list, and the name of the list's items. */
const WRAPPED_ITEMS = { RoutingRules: 'RoutingRule', TagSet: 'Tag' };
const NUMBER = /^(Size|PartNumber|Priority|Years|MaxAgeSeconds|NewerNoncurrentVersions|ObjectSize\w+|\w*Days\w*)$/;
const TRUTH = /^(Is\w+|BucketKeyEnabled|ExpiredObjectDeleteMarker|(Block|Ignore|Restrict)Public\w+)$/;

function read(element) {
  const { localName: name, children, textContent: text } = element;
  if (Object.hasOwn(WRAPPED_ITEMS, name)) return [...children].map(read);
  if (!children.length && name !== 'Filter' && element.parentElement) {
    return NUMBER.test(name) ? Number(text) : TRUTH.test(name) ? text === 'true' : text;
  }
  const object = {};
  for (const child of children) {
    const list = LISTS[`${name}/${child.localName}`];
    if (list) (object[list] ??= []).push(read(child));
    else object[child.localName] = read(child);
  }
  return object;
}

/** The name of a document's root, and its content; null if `text` is no XML. */
export function parse(told) {
  // S3 repeats keys with characters that XML cannot hold. Nothing here relies on those: lists encode their keys.
  const text = told.replaceAll(/&#x(?:[0-8bcef]|1[0-9a-f]|fff[ef]);|[\ufffe\uffff]/gi, '\ufffd');
  const parsed = new DOMParser().parseFromString(policy ? policy.createHTML(text) : text, 'application/xml');
  return parsed.querySelector('parsererror') ? null : { root: parsed.documentElement.localName, content: read(parsed.documentElement) };
}

/** `value` as the element `name`. */
export function write(name, value) {
  const member = ([key, inner]) => {
    if (inner == null) return '';
    if (Object.hasOwn(WRAPPED_ITEMS, key) || !Array.isArray(inner)) return write(key, inner);
    const known = Object.keys(LISTS).find((it) => it.startsWith(`${name}/`) && LISTS[it] === key);
    return inner.map((item) => write(known?.split('/')[1] ?? key, item)).join('');
  };
  if (!/^[A-Za-z0-9]+$/.test(name)) throw new Error(`'${name}' is not a valid element name in an S3 XML document`);
  const content = Array.isArray(value) ? value.map((item) => write(WRAPPED_ITEMS[name] ?? 'Tag', item)).join('')
    : typeof value === 'object' ? Object.entries(value).map(member).join('')
      : String(value).replace(/[<>&\r\n\t]/g, (character) => `&#${character.charCodeAt(0)};`);
  return `<${name}>${content}</${name}>`;
}
